"""Replace parts of the standard library."""


def patch(owner: object, **replacements: object) -> None:
    """Set attributes of a module or class without a type check.

    Prefer a plain assignment, which mypy checks against the signature in typeshed. Use this
    function for classes, methods, overloaded functions, and names that typeshed does not declare.
    """
    for name, replacement in replacements.items():
        setattr(owner, name, replacement)
