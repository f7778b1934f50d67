"""The hosts, network and disks that the live driver uses inside the process simulator."""
