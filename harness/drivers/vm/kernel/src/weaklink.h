/* SPDX-License-Identifier: GPL-2.0 */
/*
 * The functions that hooks.patch calls. This header is included by kernel code, by code that is
 * compiled against the host's C library, and by the vDSO, so it uses only basic types.
 */
#ifndef __UM_WEAKLINK_H
#define __UM_WEAKLINK_H

/* The stub processes keep the file of the guest's memory open under this descriptor. */
#define WEAKLINK_MEMORY_FD 1

/* The space for floating-point state in a signal frame, so that it is equal on all CPUs. */
#define WEAKLINK_FP_SPACE 2816

/* Each clock read advances the clock by this many nanoseconds. */
#define WEAKLINK_CLOCK_STEP 256

/* How often the kernel checks on a stub process that does not trap. */
#define WEAKLINK_WATCH_NANOSECONDS 20000000

/* Lets the vDSO answer `reads_left` clock reads without a system call. */
struct weaklink_clock {
	long long monotonic;
	long long realtime_offset;
	unsigned int reads_left;
};

/*
 * The kernel and a stub take turns through a futex, which says whose turn it is. They share a CPU,
 * so the woken side often preempts the other, and finishes its turn before that one has gone to
 * sleep. This bit says that a side does sleep, which saves both system calls otherwise.
 */
#define WEAKLINK_HAS_WAITER 2

/* Give the turn to the side `other`, and return whether that side must be woken. */
static inline __attribute__((always_inline)) int
weaklink_pass_turn(unsigned int *futex, unsigned int other)
{
	return __atomic_exchange_n(futex, other, __ATOMIC_SEQ_CST) & WEAKLINK_HAS_WAITER;
}

/* Return whether it is still the turn of the side `other`. If so, that side will wake the caller. */
static inline __attribute__((always_inline)) int
weaklink_must_wait(unsigned int *futex, unsigned int other)
{
	unsigned int seen = other;

	return __atomic_compare_exchange_n(futex, &seen, other | WEAKLINK_HAS_WAITER, 0,
					   __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST) ||
	       seen == (other | WEAKLINK_HAS_WAITER);
}

struct uml_pt_regs;
struct vm_area_struct;

/* schedule.c */
void weaklink_fill_random(void *buffer, unsigned long length);
void weaklink_check_stop(void);
void weaklink_enter_user(struct weaklink_clock *clock);
void weaklink_leave_user(const struct weaklink_clock *clock, int signal);
void weaklink_begin_syscall(int number);
int weaklink_emulate_rdtsc(struct uml_pt_regs *regs);
void weaklink_map_following_pages(struct vm_area_struct *vma, unsigned long address);

/* spinning.c */
int weaklink_spin_limit_milliseconds(void);
void weaklink_interrupt_spin(void);

/* stalls.c */
void weaklink_note_wakeup(void);
void weaklink_end_syscall(void);

/* host_user.c */
void weaklink_trap_rdtsc(void);
void weaklink_watch_stub(int pid, long long *first_milliseconds);
void weaklink_host_write(const void *data, unsigned long length);
void weaklink_host_read(void *data, unsigned long length);

/* arch/um/kernel/time.c */
unsigned long long weaklink_virtual_time(void);

#endif
