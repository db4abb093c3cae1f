// Package disks tests what members and commands leave on disk: it kills them between changes to
// files, fills their volumes, corrupts their files, and takes their key providers away.
package disks
