// Package eventlog defines what members store and exchange of their event logs beyond package events: the encoded form,
// and the kinds of events that serve only the incident report.
package eventlog
