/*
 * Failsafe mode: rules R12 to R14. A holds the lease, and B tries to acquire it after its expiry.
 *
 * The model has no ticks. It uses what lease.pml shows: a deadline passes no later than any ttl that another member
 * began to measure after the holder sent its request. So when a grant expires, a deadline that rests on it has passed.
 */
#include "common.pml"

mtype = {
	R12_majority,             /* The holder needs grants from a majority. */
	R12_count_from_request,   /* The deadline counts from before the first request of the round. */
	R12_both_lists,           /* While a renewal has an unknown outcome, the holder needs a majority of each list. */
	R13_enough_votes,         /* The votes overlap every majority. */
	R13_no_vote_during_grant, /* A member with an active grant does not vote. */
	R13_no_vote_while_leader, /* Neither does a member with an open epoch. */
	R13_vote_binds,           /* A voter gives no grant for the stamp that it voted on, or an older one. */
	R13_votes_per_version,    /* A vote counts only for the version that it was given for. */
	R14_save_grants,          /* Grants survive a restart. */
	R14_save_votes,           /* Votes survive a restart. */
	R14_stateless_no_grants,  /* A member that lost its state gives no grants until it has been outside the list. */
	R14_stateless_waits       /* It votes only after a forgotten grant has expired. */
}

#ifndef VERSIONS
#define VERSIONS 3
#endif
#define HOLDER    0
#define CANDIDATE 1

/* The record. */
byte stamp = 1;
byte list = EVERYONE;

/* The holder. */
bool serving = true;
byte knownStamp = 1;       /* its last write that is known to have been applied */
byte knownList = EVERYONE;
byte sentList;             /* the list in a renewal whose outcome is unknown, or 0 */
byte restsOn;              /* the grants on which the deadline rests */
byte roundStamp;           /* the stamp in the current round of requests, or 0 */
byte roundGrants;
bool deadlineIsOld = true; /* the deadline counts from before the current version was written */
bool roundIsOld;           /* the round began before then */

/* The voters. */
byte granting;    /* members that know of an active grant */
byte votedOn[MEMBERS];
byte stateless;   /* members that have lost their state */
byte justStarted; /* those of them that have not yet run for a ttl */

/* The candidate. */
bool expired; /* it has known the current version for a ttl */
byte votes;

#define MAJORITY(l)     (SIZE(l) / 2 + 1)
#define GRANTED(l)      (SIZE((roundGrants | SET(HOLDER)) & l) + !RULE(R12_majority) >= MAJORITY(l))
#define ROUND_SUCCEEDED (roundStamp && GRANTED(knownList) && NEED(R12_both_lists, IMPLIES(sentList, GRANTED(sentList))))
#define ELECTED         (SIZE(votes & list) + !RULE(R13_enough_votes) > SIZE(list) - MAJORITY(list))

#define MAY_GRANT (me != HOLDER && \
	NEED(R13_vote_binds, roundStamp > votedOn[me]) && \
	NEED(R14_stateless_no_grants, !HAS(stateless, me)))
#define MAY_VOTE (NEED(R13_no_vote_during_grant, !HAS(granting, me)) && \
	NEED(R13_no_vote_while_leader, me != HOLDER || !serving) && \
	NEED(R14_stateless_waits, !HAS(justStarted, me)))

inline endRound() {
	roundStamp = 0;
	roundGrants = 0;
	roundIsOld = false
}

/* A closed epoch never reopens, so nothing that happens afterwards can violate I1, and the search ends there. */
active [MEMBERS] proctype voter() provided (serving) {
	do
	:: d_step { roundStamp && MAY_GRANT ->
		printf("%c gives a grant\n", NAME(me));
		ADD(granting, me);
		ADD(roundGrants, me) }
	:: d_step { HAS(granting | justStarted, me) ->
		printf("a ttl has passed since %c's last grant\n", NAME(me));
		REMOVE(granting, me);
		REMOVE(justStarted, me);
		WHEN(HAS(restsOn, me), serving = false);
		WHEN(HAS(roundGrants, me) && RULE(R12_count_from_request), endRound()) }
	:: d_step { MAY_VOTE ->
		printf("%c votes on stamp %d\n", NAME(me), stamp);
		votedOn[me] = stamp;
		ADD(votes, me) }
	:: d_step {
		printf("%c restarts\n", NAME(me));
		WHEN(!RULE(R14_save_grants), REMOVE(granting, me));
		WHEN(!RULE(R14_save_votes), votedOn[me] = 0) }
	:: d_step { me != HOLDER ->
		printf("%c loses its state\n", NAME(me));
		REMOVE(granting, me);
		votedOn[me] = 0;
		ADD(stateless, me);
		ADD(justStarted, me) }
	:: d_step { HAS(stateless, me) && !HAS(list, me) ->
		printf("%c reads a list that does not contain it\n", NAME(me));
		REMOVE(stateless, me);
		REMOVE(justStarted, me);
		votedOn[me] = stamp }

	/* This is a step of the holder. It is here so that it exists once for each member. */
	:: d_step { !sentList && stamp < VERSIONS ->
		sentList = (knownList ^ SET(me)) | SET(HOLDER);
		printf("A sends a renewal with list %d\n", sentList) }
	od
}

active proctype holder() provided (serving) {
	do
	:: d_step { sentList && stamp == knownStamp ->
		printf("the DCS applies the renewal\n");
		stamp++;
		list = sentList;
		expired = false;
		deadlineIsOld = true;
		roundIsOld = roundStamp != 0;
		WHEN(RULE(R13_votes_per_version), votes = 0) }
	:: d_step { stamp > knownStamp && !expired ->
		printf("A learns in time that the renewal succeeded\n");
		restsOn = 0;
		deadlineIsOld = true;
		knownStamp = stamp;
		knownList = list;
		sentList = 0 }
	:: d_step { stamp > knownStamp ->
		printf("A reads the record\n");
		knownStamp = stamp;
		knownList = list;
		sentList = 0 }
	:: d_step {
		printf("A requests grants for stamp %d\n", knownStamp);
		endRound();
		roundStamp = knownStamp }
	:: d_step { ROUND_SUCCEEDED ->
		printf("A extends its deadline\n");
		restsOn = roundGrants;
		deadlineIsOld = roundIsOld;
		endRound() }
	od
}

active proctype candidate() provided (serving) {
	do
	:: d_step { !expired ->
		printf("B has known stamp %d for a ttl\n", stamp);
		expired = true;
		WHEN(deadlineIsOld, serving = false);
		WHEN(roundIsOld && RULE(R12_count_from_request), endRound()) }
	:: d_step { expired && HAS(votes & list, CANDIDATE) && ELECTED ->
		printf("B acquires the lease\n");
		INVARIANT(I1, !serving) }
	od
}
