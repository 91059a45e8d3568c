"""The operating system: clocks, forks, and guards of files and directories."""
