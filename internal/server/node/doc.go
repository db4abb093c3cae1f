// Package node assembles and runs one cluster member. Each mode is a list of parts (modes.go),
// which open in order and close in reverse order, even if a later part fails to open. Background
// tasks start only when all parts are open.
package node
