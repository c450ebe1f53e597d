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

// allCaseGroups returns the whole suite.
func allCaseGroups() []caseGroup { return append(callCaseGroups(), watchAndFaultCaseGroups()...) }

// callCaseGroups returns the cases about single and concurrent calls.
func callCaseGroups() []caseGroup {
	return []caseGroup{
		{"Read", []testCase{
			{name: "EmptyPrefix", run: testReadEmptyPrefix},
			{name: "SeesOwnWrite", run: testReadSeesOwnWrite},
			{name: "SeesOthersAcknowledgedWrite", run: testReadSeesOtherClientsWrite},
			{name: "SortedByKey", run: testReadIsSortedByKey},
			{name: "SnapshotIsACopy", run: testReadReturnsCopy},
		}},
		{"Keys", []testCase{
			{name: "OddNames", run: testUnusualKeyNames},
			{name: "OddValues", run: testUnusualValues},
			{name: "LimitsAreAccurate", run: testLimitsAreAccurate},
			{name: "PrefixesAreIsolated", run: testPrefixesAreIsolated},
			{name: "PrefixesDoNotConflict", run: testPrefixesDoNotConflict},
			{name: "ManyKeys", run: testReadReturnsManyKeys},
		}},
		{"Commit", []testCase{
			{name: "Conditions", run: testCommitConditions},
			{name: "AllOrNothing", run: testCommitIsAtomic},
			{name: "ResultHasPutVersions", run: testCommitReturnsPutVersions},
			{name: "DeleteOfAbsentKey", run: testDeleteOfAbsentKey},
			{name: "VersionsAreNeverReused", run: testVersionsAreNeverReused},
			{name: "CanceledContext", run: testCanceledContextSendsNothing},
			{name: "CanceledCallsDoNotAffectOthers", run: testCanceledCallsDoNotAffectOthers},
		}},
		{"Races", []testCase{
			{name: "OneWinsTheCreation", run: testOneConcurrentCreateWins},
			{name: "OneWinsTheUpdate", run: testOneConcurrentUpdateWins},
			{name: "OneWinsTwoKeys", run: testOneConcurrentTwoKeyCommitWins},
			{name: "OneWinsWithSessions", run: testOneConcurrentSessionPutWins},
			{name: "OneOfTwoWinsEachTime", run: testOneOfTwoUpdatesWinsEveryRound},
			{name: "NoWriteSkew", run: testNoWriteSkew},
			{name: "SnapshotsAreConsistent", run: testSnapshotsAreConsistent},
			{name: "HistoryIsLinearizable", run: testLinearizableWithoutFaults},
			{name: "HistoryWithLostRepliesIsLinearizable", run: testLinearizableWithDroppedReplies, requiredHooks: "DropReplies"},
		}},
		{"Sessions", []testCase{
			{name: "IDAndTTL", run: testSessionIDAndTTL},
			{name: "BindAndUnbind", run: testBindAndUnbindSessionKeys},
			{name: "CloseDeletesKeys", run: testSessionCloseDeletesKeys},
			{name: "SurviveStoreClose", run: testSessionSurvivesStoreClose},
			{name: "RenewKeepsAlive", run: testRenewKeepsSessionAlive, onlyWaits: true},
			{name: "ExpireNeitherEarlyNorLate", run: testSessionExpiresOnTime, onlyWaits: true},
			{name: "ExpiredIsNotRevived", run: testExpiredSessionIsNotRevived, onlyWaits: true},
			{name: "ExpireAfterClientLoss", run: testSessionExpiresAfterClientLoss, onlyWaits: true},
			{name: "SurviveLoad", run: testSessionSurvivesLoad},
			{name: "ManyAtOnce", run: testManySessionsAreIndependent},
			{name: "SurviveShortOutage", run: testSessionSurvivesShortOutage, requiredHooks: "Block"},
			{name: "ExpireInLongOutage", run: testSessionExpiresInLongOutage, requiredHooks: "Block Direct"},
		}},
	}
}

// watchAndFaultCaseGroups returns the cases about watches, outages, and server and network faults.
func watchAndFaultCaseGroups() []caseGroup {
	return []caseGroup{
		{"Watch", []testCase{
			{name: "WakesOnEveryChange", run: testWatchNotifiesOfEveryChange},
			{name: "WakesOnExpiry", run: testWatchNotifiesOfSessionExpiry},
			{name: "WakesForItsKeys", run: testWatchNotifiesOfItsOwnKeys},
			{name: "Coalesces", run: testWatchCoalescesNotifications},
			{name: "LosesNothing", run: testWatchNeverMissesLastChange},
			{name: "ClosesOnlyWithItsContext", run: testWatchClosesOnlyWithItsContext},
		}},
		{"Outage", []testCase{
			{name: "NoCallOutlivesItsDeadline", run: testCallsHonorDeadlineInOutage, requiredHooks: "Block"},
			{name: "NoCallOutlivesItsCancellation", run: testCallsHonorCancellationInOutage, requiredHooks: "Block"},
			{name: "CommitIsUnknownOrNotSent", run: testCommitInOutageIsUnknownOrUnsent, requiredHooks: "Block"},
			{name: "WatchWakesAfterOutage", run: testWatchWorksAfterOutage, requiredHooks: "Block"},
			{name: "ChangeDuringOutageWakes", run: testWatchReportsChangeMadeInOutage, requiredHooks: "Block Direct"},
			{name: "UnknownIsSettledByTheNextWrite", run: testLateCommitCannotOverrideLaterWrite, requiredHooks: "Block"},
			{name: "LostReplyIsUnknown", run: testLostReplyIsUnknownOutcome, requiredHooks: "DropReplies"},
			{name: "ReplyCutOffIsNotAConflict", run: testCutOffReplyIsNotAConflict, requiredHooks: "DropReplies"},
			{name: "RefusedConnectionIsReportedAccurately", run: testRefusedConnectionIsNotARejection, requiredHooks: "Refuse"},
		}},
		{"Network", []testCase{
			{name: "SlowResponsesSucceed", run: testSlowResponsesSucceed, requiredHooks: "NewProxyHarness"},
			{name: "LateResponsesAreUnknown", run: testLateResponseIsUnknownOutcome, requiredHooks: "NewProxyHarness"},
			{name: "LargeValuesAtLowBandwidth", run: testLargeValuesAtLowBandwidth, requiredHooks: "NewProxyHarness"},
			{name: "LostRequestsAreReportedAccurately", run: testLostRequestIsNotARejection, requiredHooks: "NewProxyHarness"},
			{name: "StalledConnectionIsReplaced", run: testStalledConnectionIsReplaced, requiredHooks: "NewProxyHarness Direct"},
			{name: "HalfClosedConnectionIsReplaced", run: testHalfClosedConnectionIsReplaced, requiredHooks: "NewProxyHarness Direct"},
			{name: "HistoryWithCutConnectionsIsLinearizable", run: testLinearizableWithCutConnections, requiredHooks: "NewProxyHarness"},
		}},
		{"Restart", []testCase{
			{name: "DataAndSessionsStay", run: testServerRestartKeepsDataAndSessions, requiredHooks: "Restart"},
			{name: "WatchWakes", run: testWatchSurvivesServerRestart, requiredHooks: "Restart"},
			{name: "HistoryIsLinearizable", run: testLinearizableAcrossServerRestart, requiredHooks: "Restart"},
			{name: "UnrenewedSessionEnds", run: testUnrenewedSessionExpiresAfterRestart, requiredHooks: "Restart"},
		}},
		{"Leader", []testCase{ // the leader of a multi-server DCS fails
			{name: "CallsContinue", run: testCallsSurviveDCSLeaderLoss, requiredHooks: "LoseLeader"},
			{name: "SessionsSurvive", run: testSessionsSurviveDCSLeaderLoss, requiredHooks: "LoseLeader"},
			{name: "WatchContinues", run: testWatchSurvivesDCSLeaderLoss, requiredHooks: "LoseLeader"},
			{name: "HistoryIsLinearizable", run: testLinearizableAcrossDCSLeaderLoss, requiredHooks: "LoseLeader"},
		}},
		{"Close", []testCase{
			{name: "Twice", run: testCloseIsIdempotent},
			{name: "OtherClientsContinue", run: testCloseDoesNotAffectOtherStores},
			{name: "NoGoroutineLeft", run: testCloseLeaksNoGoroutines},
			{name: "NoGoroutineLeftAfterOutage", run: testCloseAfterOutageLeaksNoGoroutines, requiredHooks: "Block"},
			{name: "NoConnectionLeft", run: testCloseLeaksNoConnections, requiredHooks: "Connections"},
		}},
	}
}
