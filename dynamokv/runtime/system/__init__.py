"""The operating system: clocks, signals, forks, and guards of files and directories."""
