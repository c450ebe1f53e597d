/*
 * The leader key in a cluster with Patroni members: rules R1, R5 and R11. A runs pgregent. The Patroni member ignores
 * the record, and acquires the leader key whenever it is absent. It may have A's name, as after a migration back.
 *
 * Time is ordered as in failsafe.pml: a session expires only after the deadline that was counted from before its last
 * renewal. Competition between pgregent members is the subject of lease.pml.
 */
#include "common.pml"

mtype = {
	R1_renew_session,      /* A renewal of the lease renews the session first. */
	R1_leader_unchanged,   /* Each write is conditional on the leader key. */
	R5_compare_session,    /* A leader key is replaced only if it has the session that is in the record. */
	R11_rewrite_leader,    /* A restarted agent binds the leader key to its new session. */
	assume_session_lasts   /* The DCS does not expire a session early. */
}

#define ABSENT   0
#define SESSIONS 3 /* A's sessions are numbered from 1 */
#define PATRONI  4 /* the Patroni member's session */

/* The DCS. */
byte leader = 1;     /* the session of the leader key */
byte recordSession = 1;
byte alive = SET(1); /* A's sessions that have not expired */

/* A's guard and agent. */
bool serving = true;
byte outlasting = SET(1); /* the sessions that were created or renewed since the deadline's renewal began */
byte session = 1;

/* A's current acquisition or renewal. */
mtype = { idle, sent, applied }
mtype phase = idle;
bool rewritesLeader;
bool leaderChanged; /* since A read it */

#define REPLACEABLE (leader == ABSENT || NEED(R5_compare_session, leader == recordSession))

inline setLeader(to) {
	leader = to;
	leaderChanged = true
}

inline expire(s) {
	printf("session %d expires\n", s);
	REMOVE(alive, s);
	WHEN(leader == s, setLeader(ABSENT));
	WHEN(RULE(assume_session_lasts) && HAS(outlasting, s), serving = false);
	WHEN(RULE(assume_session_lasts) && RULE(R1_renew_session) && session == s, phase = idle)
}

active proctype cluster() {
	do
	:: d_step { phase == idle && HAS(alive, session) && REPLACEABLE ->
		printf("A reads the DCS and sends a write under session %d\n", session);
		phase = sent;
		leaderChanged = false;
		rewritesLeader = !serving || leader == ABSENT || (leader != session && RULE(R11_rewrite_leader)) }
	:: d_step { phase == sent && HAS(alive, session) && NEED(R1_leader_unchanged, !leaderChanged) ->
		printf("the DCS applies the write\n");
		phase = applied;
		recordSession = session;
		WHEN(rewritesLeader, INVARIANT(G4, leader != PATRONI); setLeader(session)) }
	:: d_step { phase == applied ->
		printf("A's guard gets a new deadline\n");
		phase = idle;
		serving = true;
		outlasting = (RULE(R1_renew_session) -> SET(session) : 0) }
	:: d_step { phase != idle -> printf("A's request fails\n"); phase = idle }
	:: d_step { serving -> printf("A's epoch is closed\n"); serving = false }
	:: d_step { session < SESSIONS ->
		session++;
		printf("A's agent restarts with session %d\n", session);
		ADD(alive, session);
		ADD(outlasting, session);
		phase = idle }

	:: d_step { HAS(alive, 1) -> expire(1) }
	:: d_step { HAS(alive, 2) -> expire(2) }
	:: d_step { HAS(alive, 3) -> expire(3) }

	:: d_step { leader == ABSENT -> printf("Patroni acquires the leader key\n"); setLeader(PATRONI) }
	:: d_step { leader == PATRONI -> printf("Patroni loses the leader key\n"); setLeader(ABSENT) }
	:: INVARIANT(G2, !(serving && leader == PATRONI))
	od
}
