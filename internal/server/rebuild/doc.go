// Package rebuild creates the first member of a new cluster from a backup, a standby's copy or
// another store. It does not start the member.
package rebuild
