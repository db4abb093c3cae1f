// Package hostcert keeps a host's certificate valid, and follows the cluster that issued it.
//
// A Store is the set of files that `holdfast cert issue` writes. A Tracker follows the cluster's
// members, roots and failovers. A Renewer uses both to renew the certificate and its CA bundle.
//
// Files are synced to disk and then replaced atomically. A certificate is requested only if the
// certificate files are writable. While the cluster is unreachable, the files are left unchanged.
// An update interrupted by a crash is completed at the next startup.
package hostcert
