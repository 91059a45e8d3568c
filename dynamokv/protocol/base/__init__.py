"""What every part of the core uses: events and effects, and what a process knows of its ring."""
