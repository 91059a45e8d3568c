"""The platform's disasters and drills, on a site with regions. Unlike its routines, they may need
an operator, who knows only what has happened to the machines and what the messages advise."""
