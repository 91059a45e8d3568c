"""The simulated world: random runs of whole rings, and what must hold whatever goes wrong.

``plan``          layout, faults and applications    ``presets``   what seeds draw plans from
``faults``        what goes wrong                    ``pairs``     which have met
``applications``  what users ask                     ``history``   what happened, and its causality
``checkers``      what must hold                     ``coverage``  what must have come up
``run``           one plan, played                   ``shrink``    a failing plan made small
"""
