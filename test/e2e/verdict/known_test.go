package verdict

// knownFailures holds the conditions whose verdict is wrong, and how. The test fails if one has another outcome.
var knownFailures = map[string]error{}
