package dcstest

// caseGroup holds the cases for one aspect of the contract.
type caseGroup struct {
	name  string
	cases []testCase
}

// testCase is one case. run gets a testing.TB (in env) instead of a *testing.T, so that the suite's own tests can
// record that a case fails against a broken store.
type testCase struct {
	name          string
	run           func(e *env)
	requiredHooks string // required hooks, separated by spaces
	onlyWaits     bool   // it only waits for a session to expire, so it may run in parallel with similar cases
}

// allGroups returns the whole suite.
func allGroups() []caseGroup { return append(callGroups(), eventGroups()...) }

// callGroups returns the cases about single and concurrent calls.
func callGroups() []caseGroup {
	return []caseGroup{
		{"Read", []testCase{
			{name: "EmptyPrefix", run: readEmptyPrefix},
			{name: "SeesOwnWrite", run: readOwnWrite},
			{name: "SeesOthersAcknowledgedWrite", run: readOthersWrite},
			{name: "SortedByKey", run: readSorted},
			{name: "SnapshotIsACopy", run: readIsACopy},
		}},
		{"Keys", []testCase{
			{name: "OddNames", run: keysOddNames},
			{name: "OddValues", run: keysOddValues},
			{name: "LimitsAreAccurate", run: keysLimits},
			{name: "PrefixesAreIsolated", run: keysPrefixes},
			{name: "PrefixesDoNotConflict", run: keysParallel},
			{name: "ManyKeys", run: keysMany},
		}},
		{"Commit", []testCase{
			{name: "Conditions", run: commitConditions},
			{name: "AllOrNothing", run: commitAllOrNothing},
			{name: "ResultHasPutVersions", run: commitResult},
			{name: "DeleteOfAbsentKey", run: commitDeleteAbsent},
			{name: "VersionsAreNeverReused", run: commitVersions},
			{name: "CanceledContext", run: commitCanceledContext},
			{name: "CanceledCallsDoNotAffectOthers", run: commitDuringCancellations},
		}},
		{"Races", []testCase{
			{name: "OneWinsTheCreation", run: raceCreate},
			{name: "OneWinsTheUpdate", run: raceUpdate},
			{name: "OneWinsTwoKeys", run: raceTwoKeys},
			{name: "OneWinsWithSessions", run: raceSessions},
			{name: "OneOfTwoWinsEachTime", run: raceLong},
			{name: "NoWriteSkew", run: raceSkew},
			{name: "SnapshotsAreConsistent", run: raceSnapshots},
			{name: "HistoryIsLinearizable", run: historyNoFaults},
			{name: "HistoryWithLostRepliesIsLinearizable", run: historyDroppedReplies, requiredHooks: "DropReplies"},
		}},
		{"Sessions", []testCase{
			{name: "IDAndTTL", run: sessionIdentity},
			{name: "BindAndUnbind", run: sessionBind},
			{name: "CloseDeletesKeys", run: sessionClose},
			{name: "SurviveStoreClose", run: sessionStoreClose},
			{name: "RenewKeepsAlive", run: sessionRenew, onlyWaits: true},
			{name: "ExpireNeitherEarlyNorLate", run: sessionExpire, onlyWaits: true},
			{name: "ExpiredIsNotRevived", run: sessionEnded, onlyWaits: true},
			{name: "ExpireAfterClientLoss", run: sessionClientGone, onlyWaits: true},
			{name: "SurviveLoad", run: sessionLoad},
			{name: "ManyAtOnce", run: sessionMany},
			{name: "SurviveShortOutage", run: sessionShortOutage, requiredHooks: "Block"},
			{name: "ExpireInLongOutage", run: sessionLongOutage, requiredHooks: "Block Direct"},
		}},
	}
}

// eventGroups returns the cases about watches, outages, and server and network faults.
func eventGroups() []caseGroup {
	return []caseGroup{
		{"Watch", []testCase{
			{name: "WakesOnEveryChange", run: watchChanges},
			{name: "WakesOnExpiry", run: watchExpiry},
			{name: "WakesForItsKeys", run: watchKeys},
			{name: "Coalesces", run: watchCoalesces},
			{name: "LosesNothing", run: watchLosesNothing},
			{name: "ClosesOnlyWithItsContext", run: watchCloses},
		}},
		{"Outage", []testCase{
			{name: "NoCallOutlivesItsDeadline", run: outageDeadline, requiredHooks: "Block"},
			{name: "NoCallOutlivesItsCancellation", run: outageCancel, requiredHooks: "Block"},
			{name: "CommitIsUnknownOrNotSent", run: outageCommit, requiredHooks: "Block"},
			{name: "WatchWakesAfterOutage", run: outageWatch, requiredHooks: "Block"},
			{name: "ChangeDuringOutageWakes", run: outageChange, requiredHooks: "Block Direct"},
			{name: "UnknownIsSettledByTheNextWrite", run: outageLateCommit, requiredHooks: "Block"},
			{name: "LostReplyIsUnknown", run: outageLostReply, requiredHooks: "DropReplies"},
			{name: "ReplyCutOffIsNotAConflict", run: outageReplyCutOff, requiredHooks: "DropReplies"},
			{name: "RefusedConnectionIsReportedAccurately", run: outageRefused, requiredHooks: "Refuse"},
		}},
		{"Network", []testCase{
			{name: "SlowResponsesSucceed", run: networkSlow, requiredHooks: "InjectFault"},
			{name: "LateResponsesAreUnknown", run: networkTooSlow, requiredHooks: "InjectFault"},
			{name: "LargeValuesAtLowBandwidth", run: networkLowBandwidth, requiredHooks: "InjectFault"},
			{name: "LostRequestsAreReportedAccurately", run: networkRequestLoss, requiredHooks: "InjectFault"},
			{name: "StalledConnectionIsReplaced", run: networkStalled, requiredHooks: "InjectFault Direct"},
			{name: "HalfClosedConnectionIsReplaced", run: networkHalfClosed, requiredHooks: "InjectFault Direct"},
			{name: "HistoryWithCutConnectionsIsLinearizable", run: historyLossy, requiredHooks: "InjectFault"},
		}},
		{"Restart", []testCase{
			{name: "DataAndSessionsStay", run: restartKeepsData, requiredHooks: "Restart"},
			{name: "WatchWakes", run: restartWatch, requiredHooks: "Restart"},
			{name: "HistoryIsLinearizable", run: historyRestart, requiredHooks: "Restart"},
			{name: "UnrenewedSessionEnds", run: restartUnrenewed, requiredHooks: "Restart"},
		}},
		{"Leader", []testCase{ // the leader of a multi-server DCS fails
			{name: "CallsContinue", run: leaderCalls, requiredHooks: "LoseLeader"},
			{name: "SessionsSurvive", run: leaderSessions, requiredHooks: "LoseLeader"},
			{name: "WatchContinues", run: leaderWatch, requiredHooks: "LoseLeader"},
			{name: "HistoryIsLinearizable", run: historyLeader, requiredHooks: "LoseLeader"},
		}},
		{"Close", []testCase{
			{name: "Twice", run: closeTwice},
			{name: "OtherClientsContinue", run: closeLeavesOtherStores},
			{name: "NoGoroutineLeft", run: closeLeaksNothing},
			{name: "NoGoroutineLeftAfterOutage", run: closeAfterOutage, requiredHooks: "Block"},
			{name: "NoConnectionLeft", run: closeConnections, requiredHooks: "Connections"},
		}},
	}
}
