package dcstest

// group holds the cases for one aspect of the contract.
type group struct {
	name  string
	cases []testCase
}

// testCase is one case. run gets a testing.TB (in env) instead of a *testing.T, so that the suite's own tests can
// record that a case fails against a broken store.
type testCase struct {
	name      string
	run       func(e *env)
	needs     string // required hooks, separated by spaces
	onlyWaits bool   // it only waits for a session to expire, so it may run in parallel with similar cases
}

// groups returns the whole suite.
func groups() []group { return append(callGroups(), eventGroups()...) }

// callGroups returns the cases about single and concurrent calls.
func callGroups() []group {
	return []group{
		{"Read", []testCase{
			{name: "EmptyPrefix", run: readNothing},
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
			{name: "CanceledContext", run: commitEndedContext},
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
			{name: "HistoryWithLostRepliesIsLinearizable", run: historyDroppedReplies, needs: "Mute"},
		}},
		{"Sessions", []testCase{
			{name: "IDAndTTL", run: sessionIdentity},
			{name: "BindAndUnbind", run: sessionBind},
			{name: "CloseDeletesKeys", run: sessionClose},
			{name: "SurviveStoreClose", run: sessionStoreClose},
			{name: "RenewKeepsAlive", run: sessionRenew, onlyWaits: true},
			{name: "ExpireNeitherEarlyNorLate", run: sessionExpire, onlyWaits: true},
			{name: "ExpiredIsNotRevived", run: sessionEnded, onlyWaits: true},
			{name: "ExpireAfterClientLoss", run: sessionVanished, onlyWaits: true},
			{name: "SurviveLoad", run: sessionLoad},
			{name: "ManyAtOnce", run: sessionMany},
			{name: "SurviveShortOutage", run: sessionShortOutage, needs: "Block"},
			{name: "ExpireInLongOutage", run: sessionLongOutage, needs: "Block Direct"},
		}},
	}
}

// eventGroups returns the cases about watches, outages, and server and network faults.
func eventGroups() []group {
	return []group{
		{"Watch", []testCase{
			{name: "WakesOnEveryChange", run: watchChanges},
			{name: "WakesOnExpiry", run: watchExpiry},
			{name: "WakesForItsKeys", run: watchKeys},
			{name: "Coalesces", run: watchCoalesces},
			{name: "LosesNothing", run: watchLosesNothing},
			{name: "ClosesOnlyWithItsContext", run: watchCloses},
		}},
		{"Outage", []testCase{
			{name: "NoCallOutlivesItsDeadline", run: outageDeadline, needs: "Block"},
			{name: "NoCallOutlivesItsCancellation", run: outageCancel, needs: "Block"},
			{name: "CommitIsUnknownOrNotSent", run: outageCommit, needs: "Block"},
			{name: "WatchWakesAfterOutage", run: outageWatch, needs: "Block"},
			{name: "ChangeDuringOutageWakes", run: outageChange, needs: "Block Direct"},
			{name: "UnknownIsSettledByTheNextWrite", run: outageSettled, needs: "Block"},
			{name: "LostReplyIsUnknown", run: outageLostReply, needs: "Mute"},
			{name: "ReplyCutOffIsNotAConflict", run: outageReplyCutOff, needs: "Mute"},
			{name: "RefusedConnectionIsReportedAccurately", run: outageRefused, needs: "Refuse"},
		}},
		{"Network", []testCase{
			{name: "SlowResponsesSucceed", run: networkSlow, needs: "Disturb"},
			{name: "LateResponsesAreUnknown", run: networkTooSlow, needs: "Disturb"},
			{name: "LargeValuesAtLowBandwidth", run: networkLowBandwidth, needs: "Disturb"},
			{name: "LostRequestsAreReportedAccurately", run: networkRequestLoss, needs: "Disturb"},
			{name: "StalledConnectionIsReplaced", run: networkStalled, needs: "Disturb Direct"},
			{name: "HalfClosedConnectionIsReplaced", run: networkHalfClosed, needs: "Disturb Direct"},
			{name: "HistoryWithCutConnectionsIsLinearizable", run: historyLossy, needs: "Disturb"},
		}},
		{"Restart", []testCase{
			{name: "DataAndSessionsStay", run: restartKeepsData, needs: "Restart"},
			{name: "WatchWakes", run: restartWatch, needs: "Restart"},
			{name: "HistoryIsLinearizable", run: historyRestart, needs: "Restart"},
			{name: "UnrenewedSessionEnds", run: restartUnrenewed, needs: "Restart"},
		}},
		{"Leader", []testCase{ // the leader of a multi-server DCS fails
			{name: "CallsContinue", run: leaderCalls, needs: "LoseLeader"},
			{name: "SessionsSurvive", run: leaderSessions, needs: "LoseLeader"},
			{name: "WatchContinues", run: leaderWatch, needs: "LoseLeader"},
			{name: "HistoryIsLinearizable", run: historyLeader, needs: "LoseLeader"},
		}},
		{"Close", []testCase{
			{name: "Twice", run: closeTwice},
			{name: "OtherClientsContinue", run: closeLeavesOtherStores},
			{name: "NoGoroutineLeft", run: closeLeavesNothing},
			{name: "NoGoroutineLeftAfterOutage", run: closeAfterOutage, needs: "Block"},
			{name: "NoConnectionLeft", run: closeConnections, needs: "Connections"},
		}},
	}
}
