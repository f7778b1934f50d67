"""Replace parts of the standard library."""

from weaklink_guest import channel

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NoReturn


def patch(owner: object, **replacements: object) -> None:
    """Set attributes of a module or class without a type check.

    Prefer a plain assignment, which mypy checks against the signature in typeshed. Use this
    function for classes, methods, overloaded functions, and names that typeshed does not declare.

    A private attribute must already exist. Any release of Python may rename one, and the program
    would then bypass the replacement.
    """
    for name, replacement in replacements.items():
        is_private = name.startswith("_") and not name.endswith("__")
        if is_private and not hasattr(owner, name):
            reject_unknown_internals(f"Python's {getattr(owner, '__name__', owner)}.{name}")
        setattr(owner, name, replacement)


def reject_unknown_internals(dependency: str) -> "NoReturn":
    """End the run, because a private part of Python or libc is not as the simulator expects."""
    channel.reject_program(
        f"the simulator depends on {dependency}, which has changed in the installed version",
        "Upgrade Weaklink",
    )
