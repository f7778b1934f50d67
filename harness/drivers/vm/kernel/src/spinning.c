// SPDX-License-Identifier: GPL-2.0
/*
 * Let other threads run when one loops without a trap, as it does while it waits for a spinlock.
 *
 * Such an interruption comes at a place that does not repeat. That rarely matters in a loop that
 * only waits, but it does in a computation, and the two look alike. So a program gets far more time
 * than a computation usually needs, until one of its threads has used all of that.
 */
#include <linux/fs.h>
#include <linux/mm.h>
#include <linux/sched.h>
#include "internal.h"

/* These two are in the host's CPU time. */
#define FIRST_LIMIT_MILLISECONDS 10000
#define LATER_LIMIT_MILLISECONDS 40
#define SLEEP_NANOSECONDS (10 * NSEC_PER_MSEC)

/* The inode numbers of the executables that have been interrupted most recently. */
static u64 programs[16];
static unsigned int program_count;

static u64 current_program(void)
{
	struct file *executable = current->mm ? rcu_access_pointer(current->mm->exe_file) : NULL;

	return executable ? file_inode(executable)->i_ino : 0;
}

static bool has_spun(u64 program)
{
	int index;

	for (index = 0; index < ARRAY_SIZE(programs); index++)
		if (program && programs[index] == program)
			return true;
	return false;
}

/* Return how long the current thread may run without a trap. */
int weaklink_spin_limit_milliseconds(void)
{
	return has_spun(current_program()) ? LATER_LIMIT_MILLISECONDS : FIRST_LIMIT_MILLISECONDS;
}

/* Tell the host that the current thread has exceeded its limit, and let virtual time pass. */
void weaklink_interrupt_spin(void)
{
	u64 program = current_program();

	if (!has_spun(program))
		programs[program_count++ % ARRAY_SIZE(programs)] = program;
	weaklink_send(REQUEST_SPIN, 0, 0, current->comm, strlen(current->comm));
	weaklink_sleep(SLEEP_NANOSECONDS, TASK_INTERRUPTIBLE);
}
