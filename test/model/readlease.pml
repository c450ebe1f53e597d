/*
 * The read lease: rule R18. A holds the lease, and its deadline never comes, so only its standbys can replace it (R15).
 *
 * All clocks tick together. lease.pml checks the allowance for their rates, which is the same here. A write of the record
 * is conditional on the version that its sender has read, so one that is applied makes all others in flight fail.
 */
#include "common.pml"

mtype = {
	R18_count_from_request,   /* A promise counts from when it was requested. */
	R18_enough_promises,      /* The members that have promised include one of every quorum. */
	R18_refuse_after_leaving, /* A standby that has left the record promises nothing. */
	R18_wait_for_promise,     /* It reports that it has left only when its promise has expired. */
	R18_wait_after_restart,   /* A restarted standby waits out a promise that it has forgotten. */
	R18_heed_pin,             /* A pinned record is not acquired early. */
	R18_enforce_before_unpin, /* The guard enforces the read lease for the current sync key before a write without the pin is sent. */
	R18_lift_after_pin,       /* It ceases to only after a pin is confirmed. */
	R18_key_change_pins       /* Every write of the sync key pins the record. */
}

#define PROMISE 2 /* ticks */

/* The DCS. */
bool pinned = true;
byte voters = SET(1) | SET(2);
byte quorum = 2; /* includes the candidate */
bool replaced;

/* The holder's agent. */
bool pinSent, unpinSent;
bool pinConfirmed = true; /* and no write without the pin was sent since */

/* The holder's guard. */
bool enforced;
byte guardVoters, guardNeeds;
byte asked, answered;      /* the members to which a request is on its way, and those that have promised in response */
byte requestLeft[MEMBERS]; /* how long that promise will count */
byte validLeft[MEMBERS];   /* how long the last promise that has arrived counts */

/* The standbys. */
byte promiseLeft[MEMBERS];
byte left, reported;

#define PROMISERS ((validLeft[1] > 0) * SET(1) | (validLeft[2] > 0) * SET(2))
#define SERVES    (!enforced || SIZE(PROMISERS & guardVoters) >= guardNeeds)
#define NEEDED    (SIZE(voters) - quorum + RULE(R18_enough_promises))
#define ENFORCES  (enforced && guardVoters == voters && guardNeeds == NEEDED)
#define COUNT_DOWN(ticks) ticks = MAX(ticks, 1) - 1

inline recordChanged() {
	pinSent = false;
	unpinSent = false;
	left = 0;
	reported = 0
}

inline writeSyncKey(n, set) {
	d_step { !replaced ->
		printf("A writes a sync key that needs %d of set %d\n", n, set);
		voters = set;
		quorum = n;
		pinned = pinned || RULE(R18_key_change_pins);
		recordChanged() }
}

active proctype holder() {
	do
	:: d_step { printf("A's guard enforces the read lease\n"); enforced = true; guardVoters = voters; guardNeeds = NEEDED }
	:: d_step { NEED(R18_enforce_before_unpin, ENFORCES) ->
		printf("A sends a renewal without the pin\n");
		unpinSent = true;
		pinConfirmed = false }
	:: d_step { unpinSent && !replaced -> printf("the DCS removes the pin\n"); pinned = false; recordChanged() }
	:: d_step { printf("A sends a renewal with the pin\n"); pinSent = true }
	:: d_step { pinSent && !replaced -> printf("the DCS pins the record, and the response is lost\n"); pinned = true; recordChanged() }
	:: d_step { pinSent && !replaced -> printf("the DCS pins the record\n"); pinned = true; pinConfirmed = true; recordChanged() }
	:: d_step { pinConfirmed || pinSent && !RULE(R18_lift_after_pin) ->
		printf("A's guard lifts the read lease\n");
		enforced = false;
		guardVoters = 0;
		guardNeeds = 0 }
	:: writeSyncKey(1, SET(1))
	:: writeSyncKey(1, SET(2))
	:: writeSyncKey(1, SET(1) | SET(2))
	:: writeSyncKey(2, SET(1) | SET(2))
	od
}

active [MEMBERS - 1] proctype standby() {
	do
	:: d_step { printf("A asks %c for a promise\n", NAME(me)); ADD(asked, me); REMOVE(answered, me); requestLeft[me] = PROMISE }
	:: d_step { HAS(asked, me) && NEED(R18_refuse_after_leaving, !HAS(left, me)) ->
		printf("%c promises\n", NAME(me));
		REMOVE(asked, me);
		ADD(answered, me);
		promiseLeft[me] = PROMISE }
	:: d_step { HAS(answered, me) ->
		printf("A receives the promise of %c\n", NAME(me));
		REMOVE(answered, me);
		validLeft[me] = (RULE(R18_count_from_request) -> MAX(validLeft[me], requestLeft[me]) : PROMISE);
		requestLeft[me] = 0 }
	:: d_step { printf("%c restarts\n", NAME(me)); promiseLeft[me] = PROMISE * RULE(R18_wait_after_restart) }
	:: d_step { printf("%c saves that it leaves\n", NAME(me)); ADD(left, me) }
	:: d_step { HAS(left, me) && NEED(R18_wait_for_promise, promiseLeft[me] == 0) ->
		printf("%c reports that it has left\n", NAME(me));
		ADD(reported, me) }
	:: d_step { HAS(reported & voters, me) && SIZE(reported & voters) >= quorum && NEED(R18_heed_pin, !pinned) ->
		printf("%c acquires the lease\n", NAME(me));
		replaced = true }
	od
}

active proctype world() {
	do
	:: d_step { printf("time passes\n"); EACH_MEMBER(COUNT_DOWN(requestLeft[i]); COUNT_DOWN(validLeft[i]); COUNT_DOWN(promiseLeft[i])) }
	:: INVARIANT(I28, !(replaced && SERVES))
	od
}
