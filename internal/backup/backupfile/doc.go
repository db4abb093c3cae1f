// Package backupfile reads and writes backup files. A file contains either a full snapshot of a
// cluster's state or the log entries that follow an earlier file.
//
// The package implements the file format, encryption for the cluster's recovery code and for
// offline recipients, and the signature that proves that the cluster wrote a file. Snapshots are
// taken by package core, files are stored by package blobstore, and package node turns a restored
// state into a member.
//
// Files are read and written in a single pass, in memory that does not grow with the file size.
// Data returned by a Reader must not be trusted until the Reader returns io.EOF, because the
// signature is at the end of the file. A cluster cannot decrypt its own backups: it stores the
// public key, and stores the private key only wrapped with the recovery code.
//
// The format is specified in docs/formats/backup.md.
package backupfile
