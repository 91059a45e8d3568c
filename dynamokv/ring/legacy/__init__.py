"""What is needed only to read the ring records of earlier releases."""
