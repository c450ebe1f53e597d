/*
 * The timing of the lease, and pause: rules R1 to R4c, R7, R8 and R10, with asynchronous replication.
 *
 * Time is real time in ticks. A ttl of n means that the fastest clock measures it in n ticks, and that the guard with
 * the slowest clock has stopped its server n ticks after the renewal began. The formula for D ensures the latter.
 *
 * A version of the record is either current or gone for good, so epochs and counters need no bound.
 */
#define MEMBERS 2
#include "common.pml"

mtype = {
	R1_count_from_request,    /* The deadline counts from before the request, not from the response. */
	R1_compare_and_swap,      /* A write applies only to the version that its sender has read. */
	R2_read_after_rejection,  /* A rejected renewal alone does not close the epoch. */
	R3_unknown_outcome,       /* A request without a response extends no deadline. */
	R4b_wait,                 /* A held record is acquired only after its ttl. */
	R4b_restart_wait,         /* Every version restarts the wait. */
	R4b_pause_never_expires,  /* A paused record expires only for a forced failover, not for a switchover. */
	R4c_compare_nonce,        /* A member recognizes its own record by the nonce, because names can be duplicated. */
	R7_guard,                 /* The guard stops the server at the deadline without the agent. */
	R8_close_before_release,  /* The epoch is closed before the release is sent. */
	R10_lower_ttl_first,      /* The guard gets a shorter deadline before a lower ttl is written. */
	R10_end_pause_first,      /* The guard gets a deadline before the end of a pause is written. */
	assume_clock_rate,        /* No clock is slower than the formula for D allows. */
	assume_operator_is_right  /* An operator forces a failover in a pause only if the holder is down. */
}

#define SHORT         2
#define LONG          3
#define PAUSED        9 /* as a ttl: the record is marked as paused; as a deadline: there is none */
#define VALIDITY(ttl) (RULE(assume_clock_rate) -> ttl : ttl + 1)

#define ACQUIRE 1
#define RENEW   2
#define RELEASE 3

/* The record. */
byte holder = 0;
byte recordTTL = LONG;
bool released;

/* The guards. A server may acknowledge writes whenever its epoch is open. */
byte serving = SET(0);              /* members with an open epoch */
byte timeLeft[MEMBERS] = {LONG, 0}; /* ticks until the deadline */

/* The agents. */
byte upToDate;        /* members that have read the current version */
byte waited[MEMBERS]; /* ticks since then */

typedef Request {
	byte kind; /* 0 if there is no request */
	byte ttl;
	bool applicable /* the DCS may still apply it */
}
Request awaited[MEMBERS];   /* the request whose response the agent waits for */
byte age[MEMBERS];          /* ticks since it was sent */
byte applied;               /* members whose awaited request has been applied */
Request abandoned[MEMBERS]; /* an earlier request that is still on its way */

#define MAY_WRITE (HAS(upToDate, me) && !awaited[me].kind)
#define HOLDS     (holder == me && !released)
#define EXPIRED   (recordTTL != PAUSED && NEED(R4b_wait, waited[me] >= recordTTL))
#define FORCED    NEED(assume_operator_is_right, !HAS(serving, holder))
#define PAUSE_OVERRIDDEN (recordTTL == PAUSED && waited[me] == LONG && \
	(FORCED || !RULE(R4b_pause_never_expires)))
#define FREE (released || NEED(R4c_compare_nonce, holder == me) || EXPIRED || PAUSE_OVERRIDDEN)

inline erase(request) {
	request.kind = 0;
	request.ttl = 0;
	request.applicable = false
}

inline closeEpoch(m) {
	printf("%c's epoch is closed\n", NAME(m));
	REMOVE(serving, m);
	timeLeft[m] = 0
}

inline send(what, newTTL) {
	awaited[me].kind = what;
	awaited[me].ttl = newTTL;
	awaited[me].applicable = true
}

inline renew(newTTL) {
	printf("%c sends a renewal with ttl %d\n", NAME(me), newTTL);
	WHEN((timeLeft[me] == PAUSED -> RULE(R10_end_pause_first) : RULE(R10_lower_ttl_first)),
		timeLeft[me] = MIN(timeLeft[me], newTTL));
	send(RENEW, newTTL)
}

inline apply(request) {
	printf("the DCS applies a request of %c\n", NAME(me));
	holder = me;
	recordTTL = request.ttl;
	released = request.kind == RELEASE;
	request.applicable = false;
	upToDate = 0;
	EACH_MEMBER(
		WHEN(RULE(R4b_restart_wait), waited[i] = 0);
		WHEN(RULE(R1_compare_and_swap), awaited[i].applicable = false; erase(abandoned[i])))
}

inline stopWaiting() {
	erase(awaited[me]);
	age[me] = 0;
	REMOVE(applied, me)
}

inline extendDeadline() {
	WHEN(!RULE(R1_count_from_request), age[me] = 0);
	WHEN(awaited[me].kind == ACQUIRE && age[me] < awaited[me].ttl, ADD(serving, me));
	if
	:: !HAS(serving, me) || awaited[me].kind == RELEASE
	:: HAS(serving, me) && awaited[me].ttl == PAUSED -> timeLeft[me] = PAUSED
	:: else -> timeLeft[me] = MAX(timeLeft[me], VALIDITY(awaited[me].ttl) - age[me])
	fi
}

active [MEMBERS] proctype member() {
	do
	:: d_step { !HAS(upToDate, me) -> printf("%c reads the record\n", NAME(me)); ADD(upToDate, me) }
	:: d_step { MAY_WRITE && HOLDS && HAS(serving, me) -> renew(SHORT) }
	:: d_step { MAY_WRITE && HOLDS && HAS(serving, me) -> renew(LONG) }
	:: d_step { MAY_WRITE && HOLDS && HAS(serving, me) -> renew(PAUSED) }
	:: d_step { MAY_WRITE && HOLDS && NEED(R8_close_before_release, !HAS(serving, me)) ->
		printf("%c sends a release\n", NAME(me));
		send(RELEASE, 0) }
	:: d_step { MAY_WRITE && FREE && !HAS(serving, me) ->
		printf("%c sends an acquisition\n", NAME(me));
		send(ACQUIRE, LONG) }

	:: d_step { awaited[me].applicable -> apply(awaited[me]); ADD(applied, me) }
	:: d_step { abandoned[me].applicable -> apply(abandoned[me]) }

	:: d_step { HAS(applied, me) ->
		printf("%c learns that its request succeeded\n", NAME(me));
		extendDeadline();
		stopWaiting() }
	:: d_step { awaited[me].kind && !awaited[me].applicable && !HAS(applied, me) ->
		printf("%c learns that its request was rejected\n", NAME(me));
		WHEN(HAS(serving, me) && NEED(R2_read_after_rejection, !HOLDS), closeEpoch(me); INVARIANT(L4, !HOLDS));
		stopWaiting() }
	:: d_step { awaited[me].kind ->
		printf("%c's request times out, or its agent restarts\n", NAME(me));
		WHEN(!RULE(R3_unknown_outcome) && awaited[me].kind == RENEW, extendDeadline());
		WHEN(awaited[me].applicable,
			abandoned[me].kind = awaited[me].kind;
			abandoned[me].ttl = awaited[me].ttl;
			abandoned[me].applicable = true);
		stopWaiting() }

	/* This stands for a demotion, a crash, and a guard whose clock is fast. */
	:: d_step { HAS(serving, me) -> closeEpoch(me) }
	od
}

active proctype world() {
	do
	:: d_step {
		printf("one tick passes\n");
		EACH_MEMBER(
			WHEN(HAS(upToDate, i), waited[i] = MIN(waited[i] + 1, LONG));
			WHEN(awaited[i].kind, age[i] = MIN(age[i] + 1, LONG));
			WHEN(timeLeft[i] > 0 && timeLeft[i] != PAUSED, timeLeft[i]--);
			WHEN(HAS(serving, i) && timeLeft[i] == 0 && RULE(R7_guard), closeEpoch(i))) }
	:: d_step {
		INVARIANT(I1, SIZE(serving) <= 1);
		INVARIANT(I13, IMPLIES(released, serving == 0)) }
	od
}
