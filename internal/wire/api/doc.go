// Package api defines the values that a node exchanges with operators and with other members: its status, the cluster
// overview, administrative requests and their errors. The HA loop produces and consumes them, and package rest carries
// them over HTTP.
package api
