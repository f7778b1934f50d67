"""Answer questions about plans and components without running them."""
