// Package certagent delivers certificates to programs that read them from files.
//
// Package hostcert renews each certificate. The agent copies the files to the paths that an
// application expects, sets their owner and mode, runs a reload command, and exports metrics.
package certagent
