// SPDX-License-Identifier: GPL-2.0
/* The calls to the host's kernel. This file is compiled against the host's C library. */
#include <errno.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <weaklink.h>

#define CHANNEL_FD 0
/* See MAKE_PROCESS_CPUCLOCK in include/linux/posix-timers.h. */
#define CPU_CLOCK_OF(pid) ((~(pid) << 3) | 2)

/* Make RDTSC fault, in this process and in the stub processes that it starts. */
void weaklink_trap_rdtsc(void)
{
	if (prctl(PR_SET_TSC, PR_TSC_SIGSEGV))
		panic("the host does not let a process trap RDTSC");
}

/*
 * Check a stub process that has not entered the kernel for a while, in real time.
 *
 * Virtual time stands still meanwhile, so a thread that spins until another thread acts would spin
 * forever. The limit is in CPU time, so that the host's load does not matter.
 */
void weaklink_watch_stub(int pid, long long *first_milliseconds)
{
	struct timespec used;
	long long milliseconds;

	if (waitpid(pid, NULL, WNOHANG | __WALL))
		panic("the host killed one of the guest's processes");
	/* The C library would use the vDSO, which executes RDTSC. */
	if (syscall(SYS_clock_gettime, CPU_CLOCK_OF(pid), &used))
		return;
	milliseconds = used.tv_sec * 1000LL + used.tv_nsec / 1000000;
	if (*first_milliseconds < 0)
		*first_milliseconds = milliseconds;
	if (milliseconds - *first_milliseconds >= weaklink_spin_limit_milliseconds())
		kill(pid, SIGALRM);
}

/* The two functions below exit if the controller on the host is gone. */

void weaklink_host_write(const void *data, unsigned long length)
{
	while (length) {
		ssize_t count = write(CHANNEL_FD, data, length);

		if (count < 0 && errno == EINTR)
			continue;
		if (count <= 0)
			_exit(1);
		data += count;
		length -= count;
	}
}

void weaklink_host_read(void *data, unsigned long length)
{
	while (length) {
		ssize_t count = read(CHANNEL_FD, data, length);

		if (count < 0 && errno == EINTR)
			continue;
		if (count <= 0)
			_exit(1);
		data += count;
		length -= count;
	}
}
