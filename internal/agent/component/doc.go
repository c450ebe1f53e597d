// Package component holds what all components of the agent share: the member's identity, the inbox through which other
// activities reach the HA loop, the active problems, the counters and the disk. It imports no component.
package component
