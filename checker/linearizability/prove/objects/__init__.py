"""What the provers know about each kind of object, such as registers or queues."""
