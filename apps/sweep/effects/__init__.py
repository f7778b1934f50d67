"""Compare the effects of a request under a fault with those that it normally has."""
