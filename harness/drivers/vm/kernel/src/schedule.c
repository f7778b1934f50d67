// SPDX-License-Identifier: GPL-2.0
/*
 * Virtual time and randomness, which together determine the schedule of the guest's threads.
 *
 * With time-travel=inf-cpu, no timer interrupts user code. This file makes time pass at system calls
 * and clock reads, by amounts that depend only on the seed. Page faults and calls that only manage
 * memory take no time, because their number depends on the code paths that the C library or a JIT
 * compiler selects for the host's CPU. The schedule then does not depend on those.
 */
#include <linux/hrtimer.h>
#include <linux/kernel.h>
#include <linux/mm.h>
#include <linux/proc_fs.h>
#include <linux/sched.h>
#include <linux/sched/signal.h>
#include <linux/seq_file.h>
#include <linux/time-internal.h>
#include <linux/uaccess.h>
#include <asm/elf.h>
#include <asm/unistd.h>
#include <init.h>
#include <kern_util.h>
#include "internal.h"

/* The mean durations. Each actual one is uniform between half and one and a half times as much. */
#define SYSCALL_NANOSECONDS 10000
#define SYNC_NANOSECONDS 1000000

#define CLOCK_READS_PER_SYSCALL 64
#define RDTSC_NANOSECONDS 1000
#define TSC_TICKS_PER_NANOSECOND 2
#define PAGES_PER_FAULT 16
/* CPUID leaf 1, EDX: the features that every x86-64 CPU has. */
#define BASELINE_HWCAP 0x078bfbff

u64 weaklink_fingerprint;
static u64 seed;
static u64 entropy_counter;
static u64 stop_time = U64_MAX;
/* The reads that the vDSO has answered since time last passed. */
static unsigned int clock_reads;

static struct {
	u64 traps;
	u64 write_faults;
	u64 rdtsc;
	u64 syscalls[512];
} statistics;

/* The output function of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014). */
static u64 mix(u64 value)
{
	value += 0x9e3779b97f4a7c15ULL;
	value = (value ^ (value >> 30)) * 0xbf58476d1ce4e5b9ULL;
	value = (value ^ (value >> 27)) * 0x94d049bb133111ebULL;
	return value ^ (value >> 31);
}

/*
 * Return a random number that depends only on the seed, the time and `purpose`.
 *
 * Without a generator's state, two guests that booted differently get the same schedule once they
 * have slept until the same time.
 */
u64 weaklink_draw(u64 purpose)
{
	return mix(mix(seed + purpose) ^ weaklink_virtual_time());
}

/* Replace the host's entropy. */
void weaklink_fill_random(void *buffer, unsigned long length)
{
	while (length--)
		*(u8 *)buffer++ = mix(mix(seed) + entropy_counter++);
}

/* Return CLOCK_MONOTONIC. Reading it advances the time, unless interrupts are disabled. */
u64 weaklink_now(void)
{
	guard(irqsave)();
	return ktime_get_ns();
}

void weaklink_sleep(u64 nanoseconds, unsigned int state)
{
	ktime_t duration = nanoseconds;

	set_current_state(state);
	schedule_hrtimeout(&duration, HRTIMER_MODE_REL);
}

static u64 draw_duration(u64 mean)
{
	return mean / 2 + weaklink_draw(mean) % mean;
}

static void pass_time(u64 nanoseconds)
{
	nanoseconds += clock_reads * WEAKLINK_CLOCK_STEP;
	clock_reads = 0;
	time_travel_ndelay(nanoseconds);
}

/*
 * Once the stop time has come, stop every process except init, and tell init.
 *
 * This uses no timer, so the run is the same as without a stop until then.
 */
void weaklink_check_stop(void)
{
	struct task_struct *process, *thread;

	if (stop_time == U64_MAX || weaklink_now() < stop_time)
		return;
	stop_time = U64_MAX;
	scoped_guard(rcu) {
		for_each_process(process) {
			if (!process->mm)
				continue;
			do_send_sig_info(is_global_init(process) ? SIGUSR1 : SIGSTOP,
					 SEND_SIG_PRIV, process, PIDTYPE_TGID);
			/* The signal goes to one thread, and the others would run until its turn. */
			for_each_thread(process, thread)
				set_tsk_thread_flag(thread, TIF_SIGPENDING);
		}
	}
	interrupt_end();
}

void weaklink_enter_user(struct weaklink_clock *clock)
{
	clock->monotonic = weaklink_now() + clock_reads * WEAKLINK_CLOCK_STEP;
	clock->realtime_offset = ktime_mono_to_real(0);
	clock->reads_left = CLOCK_READS_PER_SYSCALL - clock_reads;
}

void weaklink_leave_user(const struct weaklink_clock *clock, int signal)
{
	statistics.traps++;
	clock_reads = CLOCK_READS_PER_SYSCALL - min(clock->reads_left, CLOCK_READS_PER_SYSCALL);
	if (signal == SIGALRM) /* See weaklink_watch_stub. */
		weaklink_interrupt_spin();
}

static bool only_manages_memory(int number)
{
	return number == __NR_brk || number == __NR_mmap || number == __NR_munmap ||
	       number == __NR_mremap || number == __NR_mprotect || number == __NR_madvise;
}

void weaklink_begin_syscall(int number)
{
	statistics.syscalls[number % ARRAY_SIZE(statistics.syscalls)]++;
	if (!only_manages_memory(number)) {
		weaklink_fingerprint = mix(weaklink_fingerprint ^ weaklink_virtual_time());
		weaklink_fingerprint = mix(weaklink_fingerprint ^ (u64)current->pid << 16 ^ number);
		pass_time(draw_duration(SYSCALL_NANOSECONDS));
	}
	if (number == __NR_fsync || number == __NR_fdatasync)
		weaklink_sleep(draw_duration(SYNC_NANOSECONDS), TASK_UNINTERRUPTIBLE);
	current->weaklink_has_woken = false;
}

/* Execute the instruction that caused a protection fault, if it is RDTSC or RDTSCP. */
int weaklink_emulate_rdtsc(struct uml_pt_regs *regs)
{
	static const u8 rdtsc[] = { 0x0f, 0x31 };
	static const u8 rdtscp[] = { 0x0f, 0x01, 0xf9 };
	u8 code[sizeof(rdtscp)];
	u64 ticks;

	if (copy_from_user(code, (void __user *)UPT_IP(regs), sizeof(code)))
		return 0;
	if (!memcmp(code, rdtsc, sizeof(rdtsc))) {
		UPT_IP(regs) += sizeof(rdtsc);
	} else if (!memcmp(code, rdtscp, sizeof(rdtscp))) {
		UPT_IP(regs) += sizeof(rdtscp);
		UPT_CX(regs) = 0;
	} else {
		return 0;
	}
	statistics.rdtsc++;
	pass_time(RDTSC_NANOSECONDS);
	ticks = weaklink_virtual_time() * TSC_TICKS_PER_NANOSECOND;
	UPT_AX(regs) = lower_32_bits(ticks);
	UPT_DX(regs) = upper_32_bits(ticks);
	return 1;
}

/* After a write fault, map the following fresh pages too. A trap costs far more than a page. */
void weaklink_map_following_pages(struct vm_area_struct *vma, unsigned long address)
{
	unsigned long end = min(vma->vm_end, ALIGN(address + 1, PAGES_PER_FAULT * PAGE_SIZE));
	pmd_t *pmd = pmd_off(vma->vm_mm, address);

	statistics.write_faults++;
	if (!vma_is_anonymous(vma))
		return;
	for (address = PAGE_ALIGN(address + 1); address < end; address += PAGE_SIZE) {
		if (pte_present(*pte_offset_kernel(pmd, address)))
			break;
		if (handle_mm_fault(vma, address, FAULT_FLAG_WRITE, NULL) & VM_FAULT_ERROR)
			break;
	}
}

static int show_statistics(struct seq_file *file, void *unused)
{
	int number;

	seq_printf(file, "traps %llu\n", statistics.traps);
	seq_printf(file, "write_faults %llu\n", statistics.write_faults);
	seq_printf(file, "rdtsc %llu\n", statistics.rdtsc);
	for (number = 0; number < ARRAY_SIZE(statistics.syscalls); number++)
		if (statistics.syscalls[number])
			seq_printf(file, "syscall_%d %llu\n", number, statistics.syscalls[number]);
	return 0;
}

static int __init parse_seed(char *text, int *add_to_command_line)
{
	*add_to_command_line = 0;
	seed = simple_strtoull(text, NULL, 10);
	return 0;
}
__uml_setup("seed=", parse_seed, "seed=<number>\n    Seeds the entropy and the schedule.\n\n");

static int __init schedule_init(void)
{
	elf_aux_hwcap = BASELINE_HWCAP;
	weaklink_trap_rdtsc();
	weaklink_send(REQUEST_SETTINGS, 0, 0, NULL, 0);
	weaklink_receive(&stop_time, sizeof(stop_time));
	proc_create_single("weaklink-statistics", 0444, NULL, show_statistics);
	return 0;
}
late_initcall(schedule_init);
