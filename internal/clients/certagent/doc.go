// Package certagent renews certificates on a host for programs that read them from files.
//
// The agent renews the certificate in a directory written by `holdfast ca issue` and refreshes the
// CA bundle. The agent also copies the files to the paths that an application expects, sets their
// owner and mode, runs a reload command, and exports metrics. The package also provides Tracker,
// which all host-side programs use to locate their cluster. The cluster determines which
// certificates may be renewed, and the caller handles flags and signals.
//
// Files are synced to disk and then replaced atomically. A certificate is requested only if the
// certificate files are writable. While the cluster is unreachable, the files are left unchanged.
// An update interrupted by a crash is completed at the next startup.
package certagent
