// Package leaseholder drives the state machine of package lease against the DCS.
//
// [Holder] maintains the member's DCS session, bounds each DCS call by the lease deadline, and passes deadlines to the
// guard. The HA loop decides when to acquire, renew and release the lease.
package leaseholder
