"""How kernels are compiled: few can be called from Python, and only these are kept for later."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import IO, Any

import numba
from numba._dynfunc import make_function
from numba.core.caching import FunctionCache
from numba.core.codegen import JITCodeLibrary
from numba.core.compiler import CompilerBase, Flags, _LowerResult as Lowered
from numba.core.compiler_machinery import PassManager, register_pass
from numba.core.typed_passes import (
    AnnotateTypes,
    IRLegalization,
    NativeLowering,
    NoPythonBackend,
    NopythonTypeInference,
    PreLowerStripPhis,
)
from numba.core.types import intp, uintp
from numba.core.untyped_passes import (
    FixupArgs,
    GenericRewrites,
    IRProcessing,
    ReconstructSSA,
    TranslateByteCode,
)
from numba.np import arrayobj

from weaklink.checker.budget import compiling
from weaklink.checker.processes import compile_ahead, locked
from weaklink.checker.search.kernel_choice import cache_folder

NUMBA: Any = numba  # its types know neither the options nor the settings used here


def kernel(function: Callable[..., Any], *, bare: bool = False) -> Any:
    """A kernel that is called from Python. What is compiled is kept. A `bare` one makes no arrays,
    nor do the parts that it calls."""
    compiled = NUMBA.njit(no_cfunc_wrapper=True, _nrt=not bare, pipeline_class=KernelCompiler)(
        function
    )
    keep_code(compiled, function)
    return compiled


def part(function: Callable[..., Any], *, bare: bool = False, inline: bool = False) -> Any:
    """A kernel that only kernels call, whose code has its own in it: to wrap it for Python, and to
    keep it in a file of its own, would take a sixth of the time of the first use. Python must
    not call it: without a wrapper that ends the process."""
    return NUMBA.njit(
        no_cpython_wrapper=True,
        no_cfunc_wrapper=True,
        forceinline=inline,
        _nrt=not bare,
        pipeline_class=PartCompiler if bare else KernelCompiler,
    )(function)


def bare_kernel(function: Callable[..., Any]) -> Any:
    """A kernel that makes no arrays, but works on those that it is given: Numba then does not count
    who holds them, which at every call of a part took longer than what the part does."""
    return kernel(function, bare=True)


def bare_part(function: Callable[..., Any]) -> Any:
    """A part of a bare kernel: it makes no arrays."""
    return part(function, bare=True)


def inline_part(function: Callable[..., Any]) -> Any:
    """A part whose code is copied to where it is called: passing many arrays would take longer than
    the work of the part."""
    return part(function, bare=True, inline=True)


# Where the machine code of kernels is kept from one process to the next.
#
# In a folder of its own for each version of the sources: Numba asks only whether the file of the
# kernel has changed that is called, not those of its parts. Where nothing can be kept, kernels are
# compiled anew in every process; what cannot be read is compiled once more.

# Numba also takes settings from a file in the folder that we are in, which may be a stranger's:
# where machine code is kept, for one, and that is run.
NUMBA.config._config_fname = ""
NUMBA.config.reload_config()


def keep_code(kernel: Any, function: Any) -> None:
    """Have what is compiled of a kernel kept, if there is room for it."""
    config = NUMBA.config
    was = config.CACHE_DIR
    folder = cache_folder(was)
    if folder is None:
        return
    config.CACHE_DIR = folder
    try:
        kernel._cache = _Kept(function)
    finally:
        config.CACHE_DIR = was


class _Kept(FunctionCache):
    """What is kept of one kernel. Of processes that need it at once one compiles it; the others
    wait, but not for ever: it may have been stopped."""

    _turn: IO[str] | None = None  # the file that is locked while this process compiles

    def load_overload(self, sig: Any, target_context: Any) -> Any:
        """The code, or None where there is none that can be read: then this process is to compile
        and to save it."""
        code = self._load(sig, target_context)
        if code is None:
            compile_ahead()
            with compiling():
                self._take_turn()
            code = self._load(sig, target_context)
            if code is not None:
                self._give_turn()
        return code

    def save_overload(self, sig: Any, data: Any) -> None:
        """Keep the code in a file, and let other processes have it."""
        super().save_overload(sig, data)
        self._give_turn()

    def _take_turn(self) -> None:
        self._give_turn()  # which is still had where compiling failed
        self._turn = locked(Path(self._cache_path, f"{self._impl.filename_base}.lock"))

    def _give_turn(self) -> None:
        if self._turn is not None:
            self._turn.close()
            self._turn = None

    def _load(self, sig: Any, target_context: Any) -> Any:
        try:
            code = super().load_overload(sig, target_context)
            # two processes that save at once may take the same file for arguments of two kinds
            return code if code is None or tuple(code.signature.args) == tuple(sig) else None
        except Exception:  # a file that was cut short may be anything
            with suppress(OSError):
                self.flush()
            return None

    @contextmanager
    def _guard_against_spurious_io_errors(self) -> Iterator[None]:
        with suppress(OSError):  # a disk may be full
            yield


# How Numba goes about compiling kernels: as it does, without what they have no use for.
#
# Measured, of 16 s that a first use of all kernels of registers took: 5 s to compare settings of
# the compiler, since each look-up of an operator's implementations does, and makes a dictionary of
# all settings for it; 4 s to optimize and to make machine code of parts, whose code the kernels
# that call them have once more; 2 s to count references to arrays that a kernel neither makes nor
# gives away.
#
# No kernel counts from the end of an array, either. Numba has every index looked at whether it
# does, which took a tenth of the time of a check. So none may be negative, not even where what is
# read is not used; with NUMBA_BOUNDSCHECK=1 that is an IndexError, which
# tests/checker/test_indexes.py asks.

_PASSES = (
    TranslateByteCode,
    FixupArgs,
    IRProcessing,
    GenericRewrites,
    ReconstructSSA,
    NopythonTypeInference,
    PreLowerStripPhis,
    IRLegalization,
    AnnotateTypes,
)


class QuickFlags(Flags):
    """Settings that are sooner compared, with the same outcome: most are not set at all."""

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Flags):
            return NotImplemented
        own, others = self._values, other._values
        if own == others:
            return True
        return all(
            getattr(self, name) == getattr(other, name) for name in own.keys() | others.keys()
        )

    def __hash__(self) -> int:
        return _hash()


@cache
def _hash() -> int:
    """The hash of all settings, which is of their names."""
    return hash(Flags())


@contextmanager
def _no_negative_indexes() -> Iterator[None]:
    """Have indexes taken as they are; Numba compiles one function at a time."""
    was: Any = arrayobj.fix_integer_index
    arrayobj.fix_integer_index = _as_it_is
    try:
        yield
    finally:
        arrayobj.fix_integer_index = was


def _as_it_is(context: Any, builder: Any, kind: Any, index: Any, _size: Any) -> Any:
    return context.cast(builder, index, kind, intp if kind.signed else uintp)


@register_pass(mutates_CFG=True, analysis_only=False)
class _Lowering(NativeLowering):
    """Makes the code of a kernel."""

    _name = "kernel_lowering"

    def run_pass(self, state: Any) -> bool:
        with _no_negative_indexes():
            return bool(super().run_pass(state))


class KernelCompiler(CompilerBase):
    """Compiles kernels."""

    lowering: Any = _Lowering

    def __init__(self, *given: Any) -> None:
        context, target, library, args, result, flags, names = given
        super().__init__(context, target, library, args, result, QuickFlags(flags), names)

    def define_pipelines(self) -> list[Any]:
        """The passes, without those for closures, `with`, and expressions of arrays."""
        passes = PassManager("kernel")
        for each in (*_PASSES, self.lowering, NoPythonBackend):
            passes.add_pass(each, each.__name__)
        passes.finalize()
        return [passes]


class _Code(JITCodeLibrary):
    """The code of a part, to be linked into that of a kernel: neither optimized nor made machine
    code."""

    def finalize(self) -> None:
        """Put the code of the parts that it calls to it."""
        self._raise_if_finalized()
        for library in dict.fromkeys(self._linking_libraries):
            self._final_module.link_in(library._get_module_for_linking(), preserve=True)
        self._finalized = True


@register_pass(mutates_CFG=True, analysis_only=False)
class _PartLowering(_Lowering):
    """Makes the code of a part, which nothing but other code can call."""

    _name = "part_lowering"

    def run_pass(self, state: Any) -> bool:
        """Lower a part as a kernel is lowered, but register its code with Numba instead of wrapping
        it for Python."""
        state.library = _Code(state.targetctx.codegen(), state.func_id.func_qualname)
        state.flags.no_compile = True
        super().run_pass(state)
        lowered, descriptor = state.cr, state.cr.fndesc
        name = make_function(
            descriptor.lookup_module(), descriptor.qualname, "", 0, lowered.env, ()
        )
        state.targetctx.insert_user_function(name, descriptor, [state.library])
        state.cr = Lowered(descriptor, lowered.call_helper, cfunc=name, env=lowered.env)
        return True


class PartCompiler(KernelCompiler):
    """Compiles parts."""

    lowering = _PartLowering
