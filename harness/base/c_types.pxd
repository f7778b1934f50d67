# The C versions of the definitions in c_types.py, which documents them.

ctypedef long long int64
ctypedef unsigned long long uint64

ctypedef signed char[::1] Int8Array
ctypedef int[::1] Int32Array
ctypedef long long[::1] Int64Array
ctypedef unsigned long long[::1] UInt64Array
ctypedef int[:, ::1] Int32Matrix
ctypedef unsigned long long[:, ::1] UInt64Matrix
ctypedef unsigned long long[:, :, ::1] UInt64Cube
ctypedef const unsigned char[::1] ReadOnlyBytes

cdef extern from *:
    int64 lowest_set_bit "__builtin_ctzll"(uint64 word)

cdef extern from "Python.h":
    int PyErr_CheckSignals() except -1


cdef inline int poll_signals(int64 iteration) except -1:
    return PyErr_CheckSignals() if iteration & 255 == 0 else 0


cdef inline uint64 bit_at(int64 position) noexcept:
    return 1ULL << (position & 63)


# Without a flag for a specific CPU, __builtin_popcountll is a slower library call on x86-64.
cdef inline int64 popcount(uint64 word) noexcept:
    word -= word >> 1 & 0x5555555555555555ULL
    word = (word & 0x3333333333333333ULL) + (word >> 2 & 0x3333333333333333ULL)
    word = (word + (word >> 4)) & 0x0F0F0F0F0F0F0F0FULL
    return word * 0x0101010101010101ULL >> 56


cdef inline uint64 mix_hash(uint64 state, uint64 word) noexcept:
    state = (state ^ word) * 0x9E3779B97F4A7C15ULL
    return state ^ state >> 32
