// Package failsafe implements failsafe mode, in which a leader keeps running during a DCS outage while enough members
// grant it more time (lease rules R12 to R14).
//
// [Mode] requests grants and votes for the HA loop. [Voter] answers the requests of other members without waiting for
// the loop, and saves its answers in the background.
package failsafe
