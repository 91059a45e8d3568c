"""The long polls of a process, on which watches and channels are built."""
