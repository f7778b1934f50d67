"""Make C++'s `std::random_device` take its numbers from the guest's kernel.

GCC's library executes RDRAND or RDSEED by default, which no kernel can trap, and which C++ programs
commonly use to seed their timeouts. The guest therefore sees a libstdc++ in which that one function
calls getrandom(2). Preloading a library instead would stop programs that use AddressSanitizer.
"""

from __future__ import annotations

import posixpath
import struct
from contextlib import suppress

from weaklink.harness.drivers.live.clocks.vdso_clock import ELF64_MAGIC, find_symbol_offset

# std::random_device::_M_getval(), which operator() calls.
_FUNCTION_NAME = "_ZNSt13random_device9_M_getvalEv"
_REPLACEMENT = bytes.fromhex(
    "50"  # push %rax
    "4889e7"  # mov %rsp, %rdi
    "be04000000"  # mov $4, %esi
    "31d2"  # xor %edx, %edx
    "b83e010000"  # mov $SYS_getrandom, %eax
    "0f05"  # syscall
    "58"  # pop %rax
    "c3"  # ret
)


def is_cxx_library(path: str) -> bool:
    """Return whether a file is named like GCC's C++ library."""
    return posixpath.basename(path).startswith("libstdc++.so")


def replace_random_device(library: bytes) -> bytes:
    """Return a libstdc++ with the function replaced, or unchanged if it lacks that function."""
    if not library.startswith(ELF64_MAGIC):  # A script for the linker or for gdb.
        return library
    with suppress(LookupError, ValueError, struct.error):
        offset = find_symbol_offset(library, _FUNCTION_NAME)
        return library[:offset] + _REPLACEMENT + library[offset + len(_REPLACEMENT) :]
    return library
