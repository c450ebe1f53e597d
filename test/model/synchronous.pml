/*
 * Synchronous replication without any clock or guard: rule R15. A replaced primary may run forever, and an election may
 * begin at any time, so the model does not distinguish a failover before the lease expires from one afterwards.
 *
 * The model follows one commit, which A may write in any of its epochs. The members are interchangeable, so if the protocol
 * could lose some commit, it could lose this one. All that matters about a WAL position is whether it includes the commit.
 *
 * A version of the record is either current or gone for good, so epochs and counters need no bound. Only one candidate
 * can replace a version, so the model keeps only the reports that this candidate will use.
 */
#include "common.pml"

mtype = {
	R15_leave,                 /* Members leave a held record, even an expired one, before they are counted. */
	R15_quorum,                /* A whole quorum has left. */
	R15_only_sync_members,     /* Only the members in the sync key count. */
	R15_not_ahead,             /* None of them is ahead of the candidate. */
	R15_durable,               /* A restart does not make a member forget that it has left. */
	R15_stop_before_report,    /* The position is read after streaming has stopped. */
	R15_same_version,          /* A report counts only for the version that the member has left. */
	R15_holder_closes_epoch,   /* The holder has left only when its epoch is closed, not when its server is down. */
	R15_follow_only_holder,    /* No member connects to a replaced holder. */
	R15_sync_key_unchanged,    /* The acquisition is conditional on the sync key. */
	R15_only_holder_writes,    /* A change of the sync key is conditional on the record. */
	R15_exempt_only_holder,    /* The leader in the sync key needs a quorum unless it is also the holder. */
	R15_everyone_without_key,  /* Without a sync key, a member other than the holder needs all members. */
	R15_quorums_overlap,       /* Whoever can acknowledge a commit includes a member of every quorum. */
	R15_catch_up_first,        /* Every quorum of a new sync key includes a member with all earlier commits. */
	R8_release_needs_proof,    /* No member leaves a released record, so its epoch must be closed. */
	assume_not_forced          /* No operator forces a failover. A switchover is never forced. */
}

/* The DCS. */
byte holder = 0;
bool released;
byte syncLeader = 0;
byte syncMembers = EVERYONE;   /* includes syncLeader; 0 if there is no key */
byte syncQuorum = MEMBERS - 1; /* includes the candidate, so it is one more than the number in the key */

/* The members. */
byte inEpoch;               /* members with an open epoch, which may run a primary at any time */
byte standbyNames[MEMBERS]; /* synchronous_standby_names is ANY standbyCount (standbyNames) */
byte standbyCount[MEMBERS];
byte upstream[MEMBERS] = NOBODY;
byte left;                  /* members that have saved that they left the current version */

/* The election. */
byte reported;         /* members that have reported a position */
byte reportedCommit;   /* those whose position included the commit */
byte elected = NOBODY; /* the candidate whose acquisition is on its way to the DCS */

/* The commit. */
bool written;
byte writer = NOBODY; /* the primary on which its client is waiting */
byte copies;          /* members that have it */
byte confirmations;   /* standbys that have confirmed it to the writer */
bool acknowledged;
bool dropped;         /* a later holder than its writer lacks it */

#define ELECTORS (syncMembers && RULE(R15_only_sync_members) -> syncMembers : EVERYONE)
#define QUORUM   (syncMembers -> syncQuorum - !RULE(R15_quorum) : MEMBERS - !RULE(R15_everyone_without_key))

/* WAL that the cluster's lineage has abandoned does not put a member ahead. */
#define AHEAD      (HAS(copies, me) || dropped || !RULE(R15_not_ahead) -> 0 : reportedCommit)
#define HAS_QUORUM (HAS(reported & ELECTORS, me) && SIZE(reported & ELECTORS & ~AHEAD) >= QUORUM)
#define EXEMPT     (syncMembers -> syncLeader == me && NEED(R15_exempt_only_holder, holder == me) : holder == me)

#define IS_STANDBY  (!HAS(inEpoch, me))
#define IS_LEADER   (HAS(inEpoch, me) && holder == me && !released)
#define STREAMING   (upstream[me] != NOBODY && HAS(inEpoch, upstream[me]))
#define HAS_LEFT    (HAS(left, me) && NEED(R15_stop_before_report, upstream[me] == NOBODY))
#define MAY_PUBLISH (HAS(inEpoch, me) && NEED(R15_only_holder_writes, IS_LEADER))
#define MAY_REPORT  (NEED(R15_holder_closes_epoch, IS_STANDBY) && NEED(R15_leave, released || holder == me || HAS_LEFT))

/*
 * The leader may make any change that keeps these two conditions. That includes every plan of package syncrep, in the
 * modes "on" and "quorum", strict or not. UNINVOLVED is the most members of the key that a commit can bypass.
 */
#define UNINVOLVED(members, names, count) (SIZE(members & ~SET(me)) - MAX(count - SIZE(names & ~members), 0))
#define OVERLAP(members, quorum, names, count) NEED(R15_quorums_overlap, UNINVOLVED(members, names, count) < quorum)

/* Inherited WAL counts as acknowledged, because a confirmation may still be on its way to the previous primary. */
#define PROMISED                   (HAS(copies, me) && writer != me)
#define CAUGHT_UP(members, quorum) NEED(R15_catch_up_first, IMPLIES(PROMISED, SIZE(members & ~copies) < quorum))

inline recordChanged() {
	left = 0;
	elected = NOBODY;
	WHEN(RULE(R15_same_version), reported = 0; reportedCommit = 0)
}

inline setSyncKey(leader, members, quorum) {
	syncLeader = leader;
	syncMembers = members;
	syncQuorum = quorum
}

inline endWait() {
	writer = NOBODY;
	confirmations = 0
}

inline follow(m) {
	printf("%c connects to %c\n", NAME(me), NAME(m));
	upstream[me] = m
}

inline acquire() {
	printf("%c acquires the lease\n", NAME(me));
	holder = me;
	released = false;
	recordChanged();
	ADD(inEpoch, me);
	upstream[me] = NOBODY;
	dropped = dropped || (written && !HAS(copies, me));
	/* These are Votes.AfterTakeover and State.AfterPromotion. Without a key, commits block. */
	syncQuorum = MAX(syncQuorum, SIZE(syncMembers) - 1);
	standbyNames[me] = syncMembers & ~SET(me);
	standbyCount[me] = syncMembers != SET(me)
}

/* waitFor is the step that changes synchronous_standby_names. */
inline waitFor(n, set) {
	d_step { IS_LEADER && syncMembers && OVERLAP(syncMembers, syncQuorum, set, n) ->
		printf("%c's commits wait for %d of set %d\n", NAME(me), n, set);
		standbyNames[me] = set;
		standbyCount[me] = n }
}

/* publish is the step that changes the sync key. */
inline publish(n, set) {
	d_step { MAY_PUBLISH && OVERLAP(set, n, standbyNames[me], standbyCount[me]) && CAUGHT_UP(set, n) ->
		printf("%c writes a sync key that needs %d of set %d\n", NAME(me), n, set);
		setSyncKey(me, set, n) }
}

/* A commit that can no longer be acknowledged cannot violate I5, so the search ends there. */
active [MEMBERS] proctype member() provided (!written || writer != NOBODY || acknowledged) {
	do
	/* Leading. */
	:: d_step { IS_LEADER -> printf("%c renews the lease\n", NAME(me)); recordChanged() }
	:: waitFor(0, 0)
	:: waitFor(1, SET(NEXT))
	:: waitFor(1, SET(PREVIOUS))
	:: waitFor(1, OTHERS)
	:: waitFor(2, OTHERS)
	:: publish(1, SET(me))
	:: publish(1, PAIR(NEXT))
	:: publish(2, PAIR(NEXT))
	:: publish(1, PAIR(PREVIOUS))
	:: publish(2, PAIR(PREVIOUS))
	:: publish(1, EVERYONE)
	:: publish(2, EVERYONE)
	:: publish(3, EVERYONE)
	:: d_step { HAS(inEpoch, me) ->
		printf("%c stops its server and closes its epoch\n", NAME(me));
		REMOVE(inEpoch, me);
		standbyNames[me] = 0;
		standbyCount[me] = 0;
		WHEN(writer == me, endWait()) }
	:: d_step { holder == me && !released && NEED(R8_release_needs_proof, IS_STANDBY) ->
		printf("%c releases the lease\n", NAME(me));
		released = true;
		recordChanged() }

	/* Committing. */
	:: d_step { me == 0 && HAS(inEpoch, me) && !written ->
		printf("%c writes the commit\n", NAME(me));
		written = true;
		writer = me;
		copies = SET(me);
		dropped = holder != me }
	:: d_step { STREAMING && HAS(copies, upstream[me]) ->
		printf("%c receives the commit\n", NAME(me));
		ADD(copies, me);
		WHEN(upstream[me] == writer, ADD(confirmations, me)) }
	:: d_step { STREAMING && HAS(copies, me) && !HAS(copies, upstream[me]) ->
		printf("%c is rewound\n", NAME(me));
		REMOVE(copies, me) }
	:: d_step { writer == me && SIZE(confirmations & standbyNames[me]) >= standbyCount[me] ->
		printf("%c acknowledges the commit\n", NAME(me));
		acknowledged = true;
		endWait() }
	:: d_step { IS_STANDBY && (HAS_LEFT || released && !STREAMING) && (copies & ~inEpoch) && !dropped ->
		printf("%c is passed the commit by a member that cannot be promoted\n", NAME(me));
		ADD(copies, me) }

	/* Following and leaving. */
	:: d_step { IS_STANDBY && holder != me && !HAS(left, me) -> follow(holder) }
	:: d_step { IS_STANDBY && holder != 0 && me != 0 && !RULE(R15_follow_only_holder) -> follow(0) }
	:: d_step { IS_STANDBY && holder != me && !released -> printf("%c saves that it leaves\n", NAME(me)); ADD(left, me) }
	:: d_step { HAS(left, me) -> printf("%c stops streaming\n", NAME(me)); upstream[me] = NOBODY }
	:: d_step { HAS(left, me) && !RULE(R15_durable) -> printf("%c restarts\n", NAME(me)); REMOVE(left, me) }
	:: d_step { MAY_REPORT && !HAS(reported, me) ->
		printf("%c reports its position\n", NAME(me));
		ADD(reported, me);
		WHEN(HAS(copies, me), ADD(reportedCommit, me)) }

	/* Acquiring. A write that is conditional on all that was read acts as if it were decided when it is applied. */
	:: d_step { IS_STANDBY && elected == NOBODY && NEED(assume_not_forced, HAS_QUORUM || EXEMPT) ->
		printf("%c sends an acquisition\n", NAME(me));
		elected = me;
		WHEN(RULE(R15_sync_key_unchanged), acquire()) }
	:: d_step { elected == me -> acquire() }
	od
}

active proctype world() {
	do
	:: d_step { syncMembers -> printf("the sync key is deleted\n"); setSyncKey(NOBODY, 0, 0) }
	:: INVARIANT(I5, !(acknowledged && dropped))
	od
}
