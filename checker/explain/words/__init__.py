"""What a violation is called and how it is told: one file for each kind of object."""
