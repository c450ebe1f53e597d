// Package proxy connects clients to the current primary of a cluster, or to its standbys.
package proxy
