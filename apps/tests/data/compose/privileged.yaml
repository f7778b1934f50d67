# Services that could change the machine.
services:
  agent: {image: example/agent, privileged: true}
  clock: {image: example/ntp, cap_add: [SYS_TIME]}
