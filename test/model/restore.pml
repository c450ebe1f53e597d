/*
 * A DCS that is emptied or restored from a backup: rules R4d, R16 and R17.
 *
 * MODE selects the protocol that runs on top, in a coarser form than in its own model:
 *   plain        the lease and pause; checks I1
 *   failsafe     the same with grants and votes; checks I1
 *   synchronous  R15 without a clock; checks I5 for one commit, as in synchronous.pml
 *
 * LOSS selects what happens to the DCS:
 *   emptied      all keys are deleted
 *   noticed      any earlier version returns, and each candidate reaches a member that knows better
 *   unnoticed    an earlier version returns, and any member may be unreachable
 *
 * Time is ordered as in failsafe.pml. A response counts only for the DCS version that the candidate had read before it asked.
 * Except for a vote, it then stays true until that version is replaced, so it is evaluated in the step that uses it.
 */
#include "common.pml"

mtype = { plain, failsafe, synchronous, emptied, noticed, unnoticed }

mtype = {
	R4d_wait,                   /* A member without a copy treats a missing record like an unconfirmed one. */
	R16_write_back,             /* A copy that supersedes the record is written back. */
	R16_mark,                   /* The record that is written back is marked. */
	R16_stamp_covers_sync,      /* The leader relies on a new sync key only once the stamp has changed as well. */
	R17_wait,                   /* An unconfirmed record is acquired only after a ttl, even if it is released. */
	R17_votes,                  /* It also needs votes. */
	R17_votes_after_wait,       /* They are requested after that ttl. */
	R17_keep_granted_stamp,     /* A voter lowers its stamps only after it has seen a holder write the record. */
	R17_no_exemption,           /* The holder of an unconfirmed record needs R15's quorum like any other member. */
	R17_no_release,             /* It does not release that record, because the write would confirm it. */
	R17_marked_needs_everyone,  /* A marked record is acquired only once it is confirmed. */
	R17_mark_unconfirms,        /* It does not suffice to have seen it written before it was marked. */
	R17_outage_unconfirms,      /* Nor does it suffice to have seen a write before an outage of a ttl. */
	R17_first_read_unconfirmed, /* A record that has changed during such an outage was not seen written. */
	R17_every_member,           /* Responses confirm a record only if they come from every member. */
	R17_no_open_epoch,          /* None of them may have an open epoch. */
	R17_heed_newer_copy,        /* A response with a superseding copy prevents the acquisition. */
	R17_new_incarnation,        /* The acquisition of an unconfirmed record starts an incarnation. */
	assume_old_holder_stopped,  /* The DCS loses no acquisition while the replaced holder's epoch is still open. */
	assume_holder_remembers,    /* The last holder's copy does not lose that holder's last write. */
	assume_slow_restore,        /* Across an unnoticed restore, every agent restarts or has no DCS for a ttl. */
	assume_same_settings        /* It does not undo a pause, or a change of the failsafe list or the sync key. */
}

/* The bounds. One more acquisition is checked after the last version, but not stored. */
#ifndef VERSIONS
#define VERSIONS 3
#endif
#ifndef RESTARTS
#define RESTARTS 1
#endif
#ifndef LOSSES
#define LOSSES 1
#endif

/* Every version that was ever written, numbered from 1. Version 0 stands for no record. */
typedef Version {
	byte incarnations = 1; /* the list of incarnations as a set; each new one has a new bit */
	byte epoch;
	byte counter;
	byte holder;
	byte members = EVERYONE; /* the failsafe list, or the members in the sync key */
	bool released;
	bool paused
}
Version v[VERSIONS + 1];
byte newest = 1;

#define SAME_INCARNATION(a, b)  (v[a].incarnations == v[b].incarnations)
#define LATER_INCARNATION(a, b) (!SAME_INCARNATION(a, b) && (v[b].incarnations & ~v[a].incarnations) == 0)
#define LATER_EPOCH(a, b)       (SAME_INCARNATION(a, b) && v[a].epoch > v[b].epoch)
#define SAME_EPOCH(a, b)        (SAME_INCARNATION(a, b) && v[a].epoch == v[b].epoch && v[a].holder == v[b].holder)
#define LATER_WRITE(a, b)       (SAME_EPOCH(a, b) && v[a].counter > v[b].counter)
#define SUPERSEDES(a, b)        (a && (!b || LATER_INCARNATION(a, b) || LATER_EPOCH(a, b) || LATER_WRITE(a, b)))
#define STAMP(a)                (a -> 1 + v[a].epoch * VERSIONS + v[a].counter : 0)

/* The DCS. */
byte record = 1;
bool marked;
byte losses;

/* The members. */
byte copy[MEMBERS] = 1;
byte lastWrite[MEMBERS] = {1, 0, 0}; /* the last write of the open epoch, or 0 if there is none */
byte watching = EVERYONE;            /* members that have read the DCS since their last start or outage */
byte sawWrite = EVERYONE;            /* members that have seen a member write their copy */
byte restarts;

/*
 * Failsafe mode. With at most three members, a majority is the holder and at most one more. Only grants and votes that concern
 * the last write of an open epoch are kept. The others could only cause refusals.
 */
byte restsOn = NOBODY; /* the member on whose grant the deadline rests */
byte granted;          /* members that remember a grant for that write */
byte bound;            /* members that have voted on its stamp or a higher one */
byte votes;            /* members that have voted since the record last changed */

/* Synchronous replication. A commit waits for one standby in the sync key, if there is any. */
byte upstream[MEMBERS];
byte left[MEMBERS]; /* the version that the member has left */
byte copies;        /* members that have the commit; 0 until it is acknowledged */

#define LAST_HOLDER v[newest].holder
#define THOSE(is)   ((is(0)) | (is(1)) << 1 | (is(2)) << 2)
#define IS_OPEN(m)  lastWrite[m] != 0
#define OPEN_EPOCHS THOSE(IS_OPEN)
#define LOWER_STAMP (STAMP(record) < STAMP(newest))

/* Another read would change nothing for this member, so its compare-and-swap can succeed. */
#define UP_TO_DATE (HAS(watching, me) && copy[me] == record && NEED(R17_mark_unconfirms, !marked || !HAS(sawWrite, me)))
#define MAY_WRITE  (UP_TO_DATE && newest < VERSIONS)
#define HOLDS      (record && v[record].holder == me && !v[record].released)
#define MAY_RENEW  (MAY_WRITE && HOLDS && lastWrite[me])

/* The implementation omits these checks, so the other kinds of loss must be safe without them. */
#define IF_UNNOTICED(name, condition) (LOSS != unnoticed || NEED(name, condition))

/* A candidate has the responses of the members in the set "heard", which includes itself. */
#define OBJECTS(m)     SUPERSEDES(copy[m], record) && RULE(R17_heed_newer_copy)
#define IS_INFORMED(m) copy[m] == newest
#define UNOPPOSED ((heard & THOSE(OBJECTS)) == 0 && \
	IMPLIES(LOSS == noticed && record != newest && THOSE(IS_INFORMED), heard & THOSE(IS_INFORMED)))
#define CONFIRMED (HAS(sawWrite, me) || \
	(NEED(R17_every_member, heard == EVERYONE) && NEED(R17_no_open_epoch, (heard & OPEN_EPOCHS) == 0)))

/* Votes and R15 both need two members of three, and otherwise one. Without a sync key, R15 needs all. */
#define QUORUM(set)    (MODE == synchronous && !record -> MEMBERS : (SIZE(set) + 1) / 2)
#define IS_QUORUM(set) (HAS(set & v[record].members, me) && SIZE(set & v[record].members) >= QUORUM(v[record].members))

/* The record can have been unchanged for a ttl only if no deadline rests on a renewal any more. */
#define RUNS_ON_RENEWAL(m) lastWrite[m] && restsOn == NOBODY && !v[lastWrite[m]].paused
#define WAITED             (THOSE(RUNS_ON_RENEWAL) == 0)
#define VACANT             (v[record].released || HOLDS)
#define TIME_ALLOWS        (VACANT -> NEED(R17_wait, CONFIRMED || WAITED) : WAITED && !v[record].paused)
#define VOTERS             (OPEN_EPOCHS -> votes : EVERYONE)
#define VOTES_ALLOW        (MODE == plain || IS_QUORUM(VOTERS & heard) || (VACANT && IF_UNNOTICED(R17_votes, CONFIRMED)))

#define CAN_LEAVE(m)         copy[m] == record && !lastWrite[m] && IMPLIES(HAS(copies, m), HAS(copies, me))
#define EXEMPT               (HOLDS && IF_UNNOTICED(R17_no_exemption, CONFIRMED))
#define SYNC_ALLOWS(leavers) (leavers -> IS_QUORUM(leavers) && (leavers & ~THOSE(CAN_LEAVE)) == 0 : EXEMPT)

#define FREE(leavers) (MODE == synchronous -> SYNC_ALLOWS(leavers) : TIME_ALLOWS && VOTES_ALLOW)

/* To a member without a copy, an emptied DCS is like an unnoticed restore to the initial settings. */
#define SAME_SETTINGS(a) NEED(assume_same_settings, v[a].members == v[newest].members && IMPLIES(v[newest].paused, v[a].paused))
#define MAY_ACQUIRE(leavers) (UP_TO_DATE && !lastWrite[me] && UNOPPOSED && \
	(FREE(leavers) || (!record && !RULE(R4d_wait))) && \
	NEED(R17_marked_needs_everyone, IMPLIES(marked, CONFIRMED)) && \
	IMPLIES(!record && MODE != synchronous, SAME_SETTINGS(0)))
#define MAY_RELEASE (MODE != synchronous && MAY_WRITE && !lastWrite[me] && HOLDS && UNOPPOSED && \
	IMPLIES(marked, CONFIRMED) && IF_UNNOTICED(R17_no_release, CONFIRMED))

#define MAY_VOTE  (!lastWrite[me] && restsOn != me && !(HAS(granted, me) && LOWER_STAMP) && NEED(R17_votes_after_wait, WAITED))
#define MAY_GRANT (lastWrite[me] -> v[newest].members == SET(me) : HAS(v[newest].members & ~bound, me))

#define STREAMING     (MODE == synchronous && upstream[me] != NOBODY && upstream[me] != me && lastWrite[upstream[me]])
#define TOGGLED(m)    (v[record].members ^ SET((m) % MEMBERS))
#define MAY_TOGGLE(m) (MODE != plain && MAY_RENEW && IMPLIES(copies, SIZE(TOGGLED(m) & ~copies) < QUORUM(TOGGLED(m))))

inline store(version, mark) {
	record = version;
	marked = mark;
	votes = 0
}

inline forgetGrants() {
	restsOn = NOBODY;
	granted = 0;
	bound = 0;
	votes = 0
}

inline closeEpoch(m) {
	printf("%c's epoch is closed\n", NAME(m));
	lastWrite[m] = 0;
	forgetGrants()
}

inline read() {
	WHEN(SUPERSEDES(copy[me], record) && RULE(R16_write_back),
		printf("%c writes version %d back\n", NAME(me), copy[me]);
		store(copy[me], RULE(R16_mark)));
	printf("%c reads version %d\n", NAME(me), record);
	if
	:: record == copy[me] -> WHEN(marked && RULE(R17_mark_unconfirms), REMOVE(sawWrite, me))
	:: SUPERSEDES(record, copy[me]) && !marked && NEED(R17_first_read_unconfirmed, HAS(watching, me)) -> ADD(sawWrite, me)
	:: else -> REMOVE(sawWrite, me)
	fi;
	copy[me] = record;
	ADD(watching, me);
	WHEN(lastWrite[me] && !(HOLDS && SAME_EPOCH(record, lastWrite[me])), closeEpoch(me));
	WHEN(record && LOWER_STAMP && restsOn != me && !RULE(R17_keep_granted_stamp),
		REMOVE(granted, me);
		REMOVE(bound, me));
	WHEN(MODE == synchronous && record && left[me] != record, upstream[me] = v[record].holder; left[me] = 0)
}

/* write stores the successor of the record. The caller then changes v[record] in the same step. */
inline write() {
	newest++;
	v[newest].incarnations = v[record].incarnations;
	v[newest].epoch = v[record].epoch;
	v[newest].counter = v[record].counter + 1;
	v[newest].holder = me;
	v[newest].members = v[record].members;
	store(newest, false);
	copy[me] = record;
	ADD(sawWrite, me)
}

inline renew() {
	write();
	printf("%c renews the lease: version %d\n", NAME(me), record);
	lastWrite[me] = record;
	forgetGrants()
}

inline toggle(m) {
	renew();
	v[record].members = TOGGLED(m);
	printf("its members are set %d\n", v[record].members);
	WHEN(!RULE(R16_stamp_covers_sync), v[record].counter--)
}

inline acquire() {
	WHEN(record, incarnations = v[record].incarnations);
	WHEN(!record || (!CONFIRMED && RULE(R17_new_incarnation)), ADD(incarnations, newest));
	write();
	printf("that is version %d\n", record);
	v[record].incarnations = incarnations;
	incarnations = 0;
	v[record].epoch++;
	v[record].counter = 0;
	ADD(v[record].members, me);
	lastWrite[me] = record;
	WHEN(MODE == synchronous, upstream[me] = me; left[me] = 0)
}

inline tryAcquire(leavers) {
	d_step { IMPLIES(leavers, MODE == synchronous && (leavers & ~heard) == 0) && MAY_ACQUIRE(leavers) ->
		printf("%c acquires the lease with responses from set %d\n", NAME(me), heard);
		INVARIANT(I1, MODE == synchronous || OPEN_EPOCHS == 0);
		INVARIANT(I5, IMPLIES(copies, HAS(copies, me)));
		WHEN(newest < VERSIONS, EACH_MEMBER(WHEN(HAS(leavers, i), left[i] = record; upstream[i] = NOBODY)); acquire());
		heard = 0 }
}

/* poll chooses which members respond and which of them leave the record (R15), and acts on that. */
inline poll() {
	if
	:: heard = SET(me)
	:: heard = PAIR(NEXT)
	:: heard = PAIR(PREVIOUS)
	:: heard = EVERYONE
	fi;
	if
	:: d_step { MAY_RELEASE ->
		write();
		printf("%c releases the lease: version %d\n", NAME(me), record);
		v[record].released = true;
		heard = 0 }
	:: tryAcquire(0)
	:: tryAcquire(SET(me))
	:: tryAcquire(PAIR(NEXT))
	:: tryAcquire(PAIR(PREVIOUS))
	:: tryAcquire(EVERYONE)
	:: else -> heard = 0
	fi
}

inline commit(primary) {
	printf("%c acknowledges the commit, which %c has\n", NAME(primary), NAME(me));
	copies = SET(primary) | SET(me);
	INVARIANT(I5, primary == LAST_HOLDER || SUPERSEDES(lastWrite[primary], newest))
}

#define HOLDER_REMEMBERS (RULE(assume_holder_remembers) && (MODE == synchronous || LOSS == noticed))

/* The copy is saved in the background, so a restart can bring back an older one, or none. */
inline restart() {
	select(older : 0 .. copy[me]);
	d_step {
		WHEN(me == LAST_HOLDER && HOLDER_REMEMBERS, older = copy[me]);
		printf("%c restarts with a copy of version %d\n", NAME(me), older);
		restarts++;
		copy[me] = older;
		older = 0;
		REMOVE(watching, me);
		REMOVE(sawWrite, me)
	}
}

active [MEMBERS] proctype member() {
	byte heard, older, incarnations;
	do
	:: d_step { read() }
	:: atomic { losses && restarts < RESTARTS -> restart() }

	/* Leading. */
	:: d_step { MAY_RENEW -> renew() }
	:: d_step { MAY_RENEW && MODE == plain -> renew(); printf("it is paused\n"); v[record].paused = true }
	:: d_step { MAY_TOGGLE(me + 1) -> toggle(me + 1) }
	:: d_step { MAY_TOGGLE(me + 2) -> toggle(me + 2) }
	:: d_step { lastWrite[me] -> closeEpoch(me) }

	/* Acquiring and releasing. */
	:: atomic { UP_TO_DATE && !lastWrite[me] -> poll() }

	/* Failsafe mode. */
	:: d_step { MODE == failsafe && OPEN_EPOCHS && MAY_GRANT ->
		printf("%c extends its deadline with a grant from %c\n", NAME(LAST_HOLDER), NAME(me));
		restsOn = me;
		ADD(granted, me) }
	:: d_step { MODE == failsafe && OPEN_EPOCHS && MAY_VOTE ->
		printf("%c votes\n", NAME(me));
		WHEN(!LOWER_STAMP, ADD(bound, me));
		ADD(votes, me) }

	/* Synchronous replication. */
	:: d_step { !copies && STREAMING && HAS(v[lastWrite[upstream[me]]].members, me) -> commit(upstream[me]) }
	:: d_step { !copies && MODE == synchronous && lastWrite[me] && v[lastWrite[me]].members == SET(me) -> commit(me) }
	:: d_step { STREAMING && HAS(copies, upstream[me]) -> printf("%c receives the commit\n", NAME(me)); ADD(copies, me) }
	od
}

#define MAY_LOSE (losses < LOSSES && NEED(assume_old_holder_stopped, (OPEN_EPOCHS & ~SET(LAST_HOLDER)) == 0))

active proctype dcs() {
	byte backup;
	do
	:: d_step { MAY_LOSE && LOSS == emptied -> printf("the DCS is emptied\n"); losses++; store(0, false) }
	:: atomic { MAY_LOSE && LOSS != emptied ->
		select(backup : 1 .. newest);
		d_step {
			WHEN(LOSS == noticed || SAME_SETTINGS(backup),
				printf("the DCS is restored to version %d\n", backup);
				losses++;
				store(backup, false);
				WHEN(LOSS == unnoticed && RULE(assume_slow_restore),
					watching = 0;
					WHEN(RULE(R17_outage_unconfirms), sawWrite = 0)));
			backup = 0
		} }
	od
}
