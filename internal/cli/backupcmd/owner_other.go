//go:build !unix

package backupcmd

func ownerOf(string) (uid int, ok bool) { return 0, false }
