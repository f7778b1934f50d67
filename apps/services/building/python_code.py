"""Import the Python workload and the Python properties that a plan names."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from weaklink.apps.plan_sections import ApplicationSection, find_python_properties, has_user_class
from weaklink.apps.services.properties.python_declarations import PythonDeclarations
from weaklink.apps.services.properties.syntax import PythonProperty
from weaklink.harness.base.options import OptionCode, OptionError, collect_errors, raise_errors
from weaklink.harness.plan.schema import Plan

if TYPE_CHECKING:
    from weaklink.apps.services.workload.users.runtime import UserCode


def import_python_code(plan: Plan) -> tuple[PythonDeclarations, UserCode]:
    """Import a plan's `User` class with the properties in its module, and its `python` properties.

    Raises:
        OptionErrors: With paths relative to the plan.
    """
    from weaklink.apps.services.workload.users import loader
    from weaklink.apps.services.workload.users.runtime import UserCode

    code = UserCode(seed=plan.seed)
    errors = list[OptionError]()
    properties: list[PythonProperty] = []
    if has_user_class(plan):
        with collect_errors(errors, "workload"):
            user_class, module = loader.load_user_class(
                plan.workload.name, plan.get_section(ApplicationSection).python_path
            )
            operations = loader.describe_operations(user_class)
            code = replace(code, user_class=user_class, operations=operations)
            module_name = plan.workload.name.partition(":")[0]
            properties += loader.describe_module_properties(module, module_name)
    for index, reference in find_python_properties(plan).items():
        with collect_errors(errors, "properties", index, "python"):
            function = loader.load_property_function(
                reference, plan.get_section(ApplicationSection).python_path
            )
            prop = loader.describe_property(function, reference)
            properties = [other for other in properties if other.function != reference]
            properties.append(
                replace(
                    prop,
                    name=str(plan.get_section(ApplicationSection).properties[index].get("name")),
                )
            )
    raise_errors(errors)
    functions: dict[str, Callable[..., Any]] = {}
    in_yaml = {
        entry.get("name")
        for entry in plan.get_section(ApplicationSection).properties
        if "python" not in entry
    }
    for prop in properties:
        if prop.name in functions or prop.name in in_yaml:
            message = f"{prop.function}: another property has the name {prop.name!r}"
            raise OptionError(("workload",), message, OptionCode.DUPLICATE_KEY)
        functions[prop.name] = loader.load_property_function(
            prop.function, plan.get_section(ApplicationSection).python_path
        )
    declarations = PythonDeclarations(code.operations, tuple(properties))
    return declarations, replace(code, functions=functions)
