// Package backuptypes defines the requests and responses of the backup routes. Some of the types
// are also stored in the cluster's state, so their JSON names must not change.
package backuptypes
