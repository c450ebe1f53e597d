/*
 * Definitions that all models share. docs/internals/model.md explains how to read and run them.
 *
 * Each process is a loop of steps of the form "d_step { condition -> action }". A step is indivisible, and Spin tries
 * every order of the steps whose conditions hold. No step is ever forced to happen, so frozen agents, partitions and
 * lost messages need no steps of their own.
 */

mtype = { nothing, everything, I1, I5, I13, I28, L4, G2, G4 }

/* -DWITHOUT=name removes one rule or assumption. */
#ifndef WITHOUT
#define WITHOUT nothing
#endif
#define RULE(name)            (WITHOUT != name)
#define NEED(name, condition) (WITHOUT == name || (condition))

/* -DONLY=I5 checks only that invariant. */
#ifndef ONLY
#define ONLY everything
#endif
#define INVARIANT(name, condition) assert((ONLY != everything && ONLY != name) || (condition))

/* Members are numbered from 0, which is the first leader. Traces call them A, B, C and D. */
#ifndef MEMBERS
#define MEMBERS 3
#endif
#define NOBODY   7
#define NAME(m)  ('A' + (m))
#define me       _pid
#define NEXT     ((me + 1) % MEMBERS)
#define PREVIOUS ((me + MEMBERS - 1) % MEMBERS)

/* A set of members is a bit mask. */
#define EVERYONE       ((1 << MEMBERS) - 1)
#define SET(m)         (1 << (m))
#define OTHERS         (EVERYONE & ~SET(me))
#define PAIR(m)        (SET(me) | SET(m))
#define HAS(set, m)    (((set) >> (m)) & 1)
#define SIZE(set)      (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define ADD(set, m)    set = set | SET(m)
#define REMOVE(set, m) set = set & ~SET(m)

#define IMPLIES(a, b) (!(a) || (b))
#define MIN(a, b)     ((a) < (b) -> (a) : (b))
#define MAX(a, b)     ((a) > (b) -> (a) : (b))

/* WHEN is an if statement without an else branch. Promela's own would block. */
#define WHEN(condition, action) if :: (condition) -> action :: else fi

/* Scratch variables are reset within the step, so that they do not multiply the states. */
byte i;
#define EACH_MEMBER(action) for (i : 0 .. MEMBERS - 1) { action }; i = 0
