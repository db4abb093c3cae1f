package node

import (
	"errors"
	"io/fs"
	"os"
)

// A standby keeps a copy of its certificate's key in its encrypted data directory, so that an admin
// can delete the unencrypted file. The file takes precedence while it exists.

// withKey returns the followed cluster, with the stored key if there is no key file.
func (n standbyNotes) withKey() RemoteCluster {
	from := n.From
	from.Key = ""
	if _, err := os.Stat(from.KeyFile); n.Key != "" && errors.Is(err, fs.ErrNotExist) {
		from.KeyFile, from.Key = "", n.Key
	}
	return from
}

// KeepKey stores the content of the key file, if the file exists and matches the certificate.
func (s *Standby) KeepKey() error {
	n := s.noted()
	key, err := readFile(n.From.KeyFile)
	from := n.From
	from.Key = string(key)
	if err != nil || from.Key == n.Key || from.checkFiles(s.n.disk.env) != nil {
		return nil // the next connection reports a file that cannot be used
	}
	if err := s.note(func(n *standbyNotes) { n.Key = from.Key }); err != nil {
		return err
	}
	s.n.disk.env.Log.Info("stored the standby's key in the encrypted data directory", "file", from.KeyFile,
		"hint", "delete the file unless other programs use it, because a copy of this disk can administer the cluster while the file exists")
	return nil
}
