"""Deprecated plan keys and command names. Only the plan parser and the CLI's entry use them."""
