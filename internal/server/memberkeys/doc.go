// Package memberkeys connects a member's keys to its cluster: the keys of the data directory, the
// cluster secret and the encryption configuration.
package memberkeys
