"""Operations and histories: the data that a run records and that checkers read."""

from weaklink.harness.base.kernels import install_extension_finder

install_extension_finder()
