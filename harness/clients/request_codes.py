"""The error codes that a request to a service can have, besides those of any operation."""

# The error code of a success that looks like an error. Only the plan can say which it is.
SUSPECTED_ERROR = "suspected-error"
NO_ROWS = "no-rows"  # The error code of a statement that changed or found nothing.
