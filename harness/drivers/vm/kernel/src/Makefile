# SPDX-License-Identifier: GPL-2.0

obj-y = channel.o host_user.o inputfs.o memory.o schedule.o spinning.o stalls.o

include $(srctree)/arch/um/scripts/Makefile.rules
