/*
 * Failsafe mode: rules R11 to R14. A holds the lease, and B tries to acquire it after its expiry.
 *
 * The model has no ticks. It uses what lease.pml shows: a deadline passes no later than any ttl that another member
 * began to measure after the holder sent its request. So when a grant expires, a deadline that rests on it has passed.
 * Likewise, a round of votes ends before the grant delay of a member that restarted during that round.
 *
 * A restart loses all of a member's grants and votes. Any that were saved could only cause refusals.
 *
 * With -DMIGRATION, C can change between pgregent and Patroni. Patroni gives no votes and asks for none. It acquires
 * the leader key when that has expired, if the key "failsafe", which mirrors the list, names it.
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

mtype = {
	R12_no_patroni_consent,    /* Patroni's consent to POST /failsafe, which a restart loses, is not a grant. */
	R12_grant_from_unknown,    /* The holder needs a grant from a listed member whose key was missing. */
	R12_no_grants_if_marked,   /* A list that is marked as having a Patroni member allows no grants. */
	assume_replacement_is_seen /* Patroni replaces a member only when the holder no longer relies on it to run pgregent. */
}

#ifndef VERSIONS
#define VERSIONS 3
#endif
#define HOLDER    0
#define CANDIDATE 1
#define MIGRANT   2
#define MARK      16 /* added to a list that has a Patroni member */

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

/* The migration. */
mtype = { pgregentKey, patroniKey, noKey }
bool runsPatroni;
mtype seen = pgregentKey; /* C's member key, as A knows it */
bool outlastsSession;     /* the deadline can be later than the expiry of the leader key */
bool outlastsRenewal;     /* it will still be so when the renewal in flight is applied */

/* What the holder's guard keeps for the next agent. */
mtype memoSeen = pgregentKey;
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

#define IS_MARKED(l) ((l) & MARK)
#define IS_PATRONI   (me == MIGRANT && runsPatroni)
#define MAJORITY(l)  (SIZE(l) / 2 + 1)
#define GRANTS(l)    SIZE((roundGrants | SET(HOLDER)) & l)

/* Without R12_no_patroni_consent, the holder follows Patroni's own rule: every member of a marked list must agree. */
#define GRANTED(l) (IS_MARKED(l) && RULE(R12_no_grants_if_marked) -> \
	!RULE(R12_no_patroni_consent) && GRANTS(l) == SIZE(l) : \
	GRANTS(l) + !RULE(R12_majority) >= MAJORITY(l))
#define MAY_RUN_PATRONI (seen == patroniKey || seen == noKey && HAS(knownList, MIGRANT) && RULE(R12_grant_from_unknown))
#define ROUND_SUCCEEDED (roundStamp && GRANTED(knownList) && \
	NEED(R12_both_lists, IMPLIES(sentList, GRANTED(sentList))) && \
	IMPLIES(MAY_RUN_PATRONI, HAS(roundGrants, MIGRANT)))
#define ELECTED (IS_MARKED(list) || SIZE(votes & list) + !RULE(R13_enough_votes) > SIZE(list) - MAJORITY(list))

#define MAY_GRANT (IS_PATRONI -> !RULE(R12_no_patroni_consent) : me != HOLDER && \
	NEED(R13_vote_binds, roundStamp > votedOn[me]) && \
	NEED(R14_grant_delay, !HAS(delayed, me)))
#define MAY_VOTE (!IS_PATRONI && NEED(R13_no_vote_during_grant, !HAS(granting, me)) && \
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
	memoSentList = sentList;
	memoSeen = seen
}

inline restart(m) {
	REMOVE(granting, m);
	votedOn[m] = 0;
	ADD(justStarted, m);
	WHEN(HAS(votes, m), ADD(delayed, m));
	WHEN(m == CANDIDATE, discardVotes())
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
		restart(me) }
	:: d_step { HAS(delayed, me) ->
		printf("%c's grant delay ends\n", NAME(me));
		REMOVE(delayed, me);
		WHEN(RULE(R14_vote_window), polling = false) }

	/* This is a step of the holder. It is here so that it exists once for each member. */
	:: d_step { !inFlight && knownStamp == stamp && stamp < VERSIONS ->
		sentList = (knownList ^ SET(me)) | SET(HOLDER);
		WHEN(seen == noKey && !HAS(knownList, MIGRANT), REMOVE(sentList, MIGRANT));
		WHEN(seen == patroniKey, sentList = sentList | MARK);
		WHEN(seen == pgregentKey || !HAS(sentList, MIGRANT), sentList = sentList & ~MARK);
		outlastsRenewal = false;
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
		outlastsSession = outlastsRenewal;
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
		seen = memoSeen;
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
#ifdef MIGRATION
		outlastsSession = true;
		outlastsRenewal = true;
#endif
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
	:: d_step { expired && (HAS(votes & list, CANDIDATE) || !HAS(list, CANDIDATE) && !IS_MARKED(list)) && ELECTED ->
		printf("B acquires the lease\n");
		INVARIANT(I1, !serving) }
	od
}

#ifdef MIGRATION
/* A takes C for a pgregent member, or C is a candidate for Patroni while A runs on grants or requests them. */
#define RELIES_ON_PGREGENT (seen == pgregentKey || memoSeen == pgregentKey || \
	HAS(list | inFlight, MIGRANT) && (outlastsSession || roundStamp))

active proctype migration() provided (EPOCH_OPEN) {
	do
	:: d_step { !runsPatroni && NEED(assume_replacement_is_seen, !RELIES_ON_PGREGENT) ->
		printf("Patroni replaces pgregent on C\n");
		runsPatroni = true;
		restart(MIGRANT) }
	:: d_step { runsPatroni ->
		printf("pgregent replaces Patroni on C\n");
		runsPatroni = false;
		restart(MIGRANT) }
	:: d_step {
		printf("A reads C's member key\n");
		seen = (runsPatroni -> patroniKey : pgregentKey) }
	:: d_step { !sentList && knownStamp == stamp ->
		printf("C had no member key at A's last renewal\n");
		seen = noKey;
		updateMemo() }
	:: d_step { runsPatroni && HAS(list, MIGRANT) && !HAS(granting, MIGRANT) ->
		printf("the leader key expires, and Patroni acquires it\n");
		INVARIANT(G2, !(serving && outlastsSession)) }
	od
}
#endif
