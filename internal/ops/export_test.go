package ops

// AwaitNewLeader is exported for the tests that run a cluster.
var AwaitNewLeader = awaitNewLeader
