"""From a history to each key's tasks, which are what a search works on."""
