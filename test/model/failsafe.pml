/*
 * Failsafe mode: rules R11 to R14. A holds the lease, and B tries to acquire it after its expiry.
 *
 * The model has no ticks. It uses what lease.pml shows: a deadline passes no later than any ttl that another member
 * began to measure after the holder sent its request. So when a grant expires, a deadline that rests on it has passed.
 * Likewise, a round of votes ends before the grant delay of a member that restarted during that round.
 *
 * A restart loses all of a member's grants and votes. Any that were saved could only cause refusals.
 */
#include "common.pml"

mtype = {
	R11_guard_has_list_first, /* The guard receives a new list before the renewal that writes it is sent. */
	R12_majority,             /* The holder needs grants from a majority. */
	R12_count_from_request,   /* The deadline counts from before the first request of the round. */
	R12_both_lists,           /* While a renewal has an unknown outcome, the holder needs a majority of each list. */
	R13_enough_votes,         /* The votes overlap every majority. */
	R13_no_vote_during_grant, /* A member with an active grant does not vote. */
	R13_no_vote_while_leader, /* Neither does a member with an open epoch. */
	R13_vote_binds,           /* A voter gives no grant for the stamp that it voted on, or an older one. */
	R13_votes_per_version,    /* A vote counts only for the version that it was given for. */
	R14_vote_delay,           /* A restarted member does not vote for a ttl. */
	R14_grant_delay,          /* It gives no grants for longer than a round of votes lasts. */
	R14_vote_window,          /* A vote that arrives after the end of its round does not count. */
	R14_one_round,            /* Votes of different rounds are not combined. */
	R14_votes_after_expiry,   /* A round begins only after the lease has expired. */
	R14_deadline_is_final     /* The guard does not extend a deadline that has passed. */
}

#ifndef VERSIONS
#define VERSIONS 3
#endif
#define HOLDER    0
#define CANDIDATE 1

/* The record. */
byte stamp = 1;
byte list = EVERYONE;
byte inFlight; /* the list in a renewal that the DCS can still apply, or 0 */

/* The holder. */
bool serving = true;
byte knownStamp = 1;       /* its last write that is known to have been applied */
byte knownList = EVERYONE;
byte sentList;             /* the list in a renewal whose outcome is unknown, or 0 */
bool awaitsResponse;       /* this agent process sent that renewal */
byte restsOn;              /* the grants on which the deadline rests */
byte roundStamp;           /* the stamp in the current round of requests, or 0 */
byte roundGrants;
bool deadlineIsOld = true; /* the deadline counts from before the current version was written */
bool roundIsOld;           /* the round began before then */

/* What the holder's guard keeps for the next agent. */
byte memoStamp = 1;
byte memoList = EVERYONE;
byte memoSentList;

/* The voters. */
byte granting;    /* members that know of an active grant */
byte votedOn[MEMBERS];
byte justStarted; /* members that have not yet run for a ttl */
byte delayed;     /* members in their grant delay; it is omitted unless they have voted in the current round */

/* The candidate. */
bool expired; /* it has known the current version for a ttl */
bool polling; /* the current round of votes has not ended */
byte votes;

#define MAJORITY(l)     (SIZE(l) / 2 + 1)
#define GRANTED(l)      (SIZE((roundGrants | SET(HOLDER)) & l) + !RULE(R12_majority) >= MAJORITY(l))
#define ROUND_SUCCEEDED (roundStamp && GRANTED(knownList) && NEED(R12_both_lists, IMPLIES(sentList, GRANTED(sentList))))
#define ELECTED         (SIZE(votes & list) + !RULE(R13_enough_votes) > SIZE(list) - MAJORITY(list))

#define MAY_GRANT (me != HOLDER && \
	NEED(R13_vote_binds, roundStamp > votedOn[me]) && \
	NEED(R14_grant_delay, !HAS(delayed, me)))
#define MAY_VOTE (NEED(R13_no_vote_during_grant, !HAS(granting, me)) && \
	NEED(R13_no_vote_while_leader, me != HOLDER) && \
	NEED(R14_vote_delay, !HAS(justStarted, me)))

inline endRound() {
	roundStamp = 0;
	roundGrants = 0;
	roundIsOld = false
}

inline discardVotes() {
	polling = false;
	votes = 0;
	delayed = 0
}

inline updateMemo() {
	memoStamp = knownStamp;
	memoList = knownList;
	memoSentList = sentList
}

inline learnRecord() {
	knownStamp = stamp;
	knownList = list;
	sentList = 0;
	awaitsResponse = false
}

/* A closed epoch never reopens, so nothing that happens afterwards can violate I1, and the search ends there. */
#define EPOCH_OPEN NEED(R14_deadline_is_final, serving)

active [MEMBERS] proctype voter() provided (EPOCH_OPEN) {
	do
	:: d_step { roundStamp && MAY_GRANT ->
		printf("%c gives a grant\n", NAME(me));
		ADD(granting, me);
		ADD(roundGrants, me) }
	:: d_step { HAS(granting | justStarted, me) ->
		printf("a ttl has passed since %c's last grant or restart\n", NAME(me));
		REMOVE(granting, me);
		REMOVE(justStarted, me);
		WHEN(HAS(restsOn, me), serving = false);
		WHEN(HAS(roundGrants, me) && RULE(R12_count_from_request), endRound()) }
	:: d_step { polling && MAY_VOTE ->
		printf("%c votes on stamp %d\n", NAME(me), stamp);
		votedOn[me] = stamp;
		ADD(votes, me) }
	:: d_step { me != HOLDER ->
		printf("%c restarts\n", NAME(me));
		REMOVE(granting, me);
		votedOn[me] = 0;
		ADD(justStarted, me);
		WHEN(HAS(votes, me), ADD(delayed, me));
		WHEN(me == CANDIDATE, discardVotes()) }
	:: d_step { HAS(delayed, me) ->
		printf("%c's grant delay ends\n", NAME(me));
		REMOVE(delayed, me);
		WHEN(RULE(R14_vote_window), polling = false) }

	/* This is a step of the holder. It is here so that it exists once for each member. */
	:: d_step { !inFlight && knownStamp == stamp && stamp < VERSIONS ->
		sentList = (knownList ^ SET(me)) | SET(HOLDER);
		inFlight = sentList;
		awaitsResponse = true;
		WHEN(sentList != knownList && RULE(R11_guard_has_list_first), updateMemo());
		printf("A sends a renewal with list %d\n", sentList) }
	od
}

active proctype holder() provided (EPOCH_OPEN) {
	do
	:: d_step { inFlight ->
		printf("the DCS applies the renewal\n");
		stamp++;
		list = inFlight;
		inFlight = 0;
		expired = false;
		deadlineIsOld = true;
		roundIsOld = roundStamp != 0;
		WHEN(RULE(R13_votes_per_version), discardVotes()) }
	:: d_step { awaitsResponse && stamp > knownStamp && !expired ->
		printf("A learns in time that the renewal succeeded\n");
		restsOn = 0;
		deadlineIsOld = true;
		learnRecord();
		updateMemo() }
	:: d_step { stamp > knownStamp ->
		printf("A reads the record\n");
		learnRecord() }
	:: d_step {
		printf("A's agent restarts\n");
		knownStamp = memoStamp;
		knownList = memoList;
		sentList = memoSentList;
		awaitsResponse = false;
		endRound() }
	:: d_step {
		printf("A requests grants for stamp %d\n", knownStamp);
		endRound();
		roundStamp = knownStamp }
	:: d_step { ROUND_SUCCEEDED ->
		printf("A extends its deadline\n");
		serving = true;
		updateMemo();
		restsOn = roundGrants;
		deadlineIsOld = roundIsOld;
		endRound() }
	od
}

active proctype candidate() provided (EPOCH_OPEN) {
	do
	:: d_step { !expired ->
		printf("B has known stamp %d for a ttl\n", stamp);
		expired = true;
		WHEN(deadlineIsOld, serving = false);
		WHEN(roundIsOld && RULE(R12_count_from_request), endRound()) }
	:: d_step { NEED(R14_votes_after_expiry, expired) ->
		printf("B requests votes\n");
		WHEN(RULE(R14_one_round), discardVotes());
		polling = true }
	:: d_step { expired && HAS(votes & list, CANDIDATE) && ELECTED ->
		printf("B acquires the lease\n");
		INVARIANT(I1, !serving) }
	od
}
