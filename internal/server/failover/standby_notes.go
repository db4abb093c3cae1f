package failover

import (
	"cmp"
	"fmt"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// standbyNotes is the metadata that a standby stores in an encrypted file next to its copy.
type standbyNotes struct {
	From     RemoteCluster `json:"from"`               // endpoints and files are taken from following.From
	Config   []byte        `json:"config,omitempty"`   // YAML, as of the last start
	Diverged string        `json:"diverged,omitempty"` // why the standby has stopped following
	Asked    bool          `json:"asked,omitempty"`    // a failover has asked a writable cluster to become read-only
	Key      string        `json:"key,omitempty"`      // PEM key of the standby's certificate
	Replace  *bool         `json:"replace,omitempty"`  // see member.Lineage.Replace
}

// note applies change to the metadata and syncs it to disk.
func (s *Standby) note(change func(*standbyNotes)) error {
	s.notesMu.Lock()
	defer s.notesMu.Unlock()
	change(&s.notes)
	return s.Data.StoreJSON(layout.Notes, &s.notes)
}

func (s *Standby) noted() standbyNotes {
	s.notesMu.Lock()
	defer s.notesMu.Unlock()
	return s.notes
}

// openNotes loads the metadata. The given argument is the cluster specified at this start, if any.
func (s *Standby) openNotes(given *RemoteCluster) error {
	exists, err := s.Data.LoadJSON(layout.Notes, &s.notes)
	if err != nil {
		return err
	}
	if given != nil {
		s.following.From = s.withUsableFiles(*given)
		if err := s.Data.StoreJSON(layout.Following, &s.following); err != nil {
			return err
		}
	}
	from, at := &s.notes.From, s.following.From
	if !exists {
		*from = at
	}
	from.Endpoints, from.CAFile, from.CertFile, from.KeyFile = at.Endpoints, at.CAFile, at.CertFile, at.KeyFile
	from.Cluster = cmp.Or(s.following.Info.Cluster, from.Cluster)
	if given != nil && (!exists || given.Key != "") {
		if err := s.note(func(n *standbyNotes) { n.Key = cmp.Or(given.Key, n.Key) }); err != nil {
			return err
		}
	}
	return s.KeepKey()
}

// From returns the connection details of the followed cluster.
func (s *Standby) From() RemoteCluster { return s.noted().withKey() }

// KeepMembers stores the client URLs of the followed cluster's members.
func (s *Standby) KeepMembers(urls []string) error {
	return s.note(func(n *standbyNotes) { n.From.Members = urls })
}

// KeepReplace stores whether the standby's command line has --replace.
func (s *Standby) KeepReplace(replace bool) error {
	return s.note(func(n *standbyNotes) { n.Replace = &replace })
}

// AbandonReported clears RemoteCluster.Abandoned.
func (s *Standby) AbandonReported() error {
	return s.note(func(n *standbyNotes) { n.From.Abandoned = "" })
}

// Diverged returns the reason why the standby has permanently stopped following, or "" if it has
// not.
func (s *Standby) Diverged() string { return s.noted().Diverged }

// Diverge records that the copy must no longer be updated or replaced.
func (s *Standby) Diverge(reason string) error {
	return s.note(func(n *standbyNotes) { n.Diverged = reason })
}

// ReadOnlyRequested reports whether a failover attempt may have made the cluster read-only. The
// standby must undo that unless the failover completes.
func (s *Standby) ReadOnlyRequested() bool { return s.noted().Asked }

// SetReadOnlyRequested stores the value that ReadOnlyRequested returns.
func (s *Standby) SetReadOnlyRequested(asked bool) error {
	return s.note(func(n *standbyNotes) { n.Asked = asked })
}

// KeepConfig stores the member's configuration, for use in a failover while the standby is stopped.
func (s *Standby) KeepConfig(c *config.Config) error {
	text, err := c.YAML()
	if err != nil {
		return err
	}
	return s.note(func(n *standbyNotes) { n.Config = text })
}

// UseKeptConfig replaces c with the configuration that KeepConfig stored, if any. The data
// directory and key settings are preserved.
func (s *Standby) UseKeptConfig(c *config.Config) error {
	text := s.noted().Config
	if text == nil {
		return nil
	}
	kept := config.Server()
	if err := kept.Read(text); err != nil {
		return fmt.Errorf("reading the configuration from the standby's last start: %w", err)
	}
	kept.DataDir, kept.Seal.KEK = c.DataDir, c.Seal.KEK
	*c, *s.Config = *kept, *kept
	member.DeriveServer(s.Config)
	return nil
}

// Fingerprint returns a string that changes whenever the copy's members, standbys or issuers do.
func (s *Standby) Fingerprint() (string, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return "", nil
	}
	issuers, err := authority.AcceptedIssuers(caspace.ValuesOf(s.machine), policy.RoleAdmin)
	var text []byte
	for _, m := range s.machine.Members() {
		text = fmt.Append(text, m.ClientURLs)
	}
	for _, i := range issuers {
		text = fmt.Append(text, i.SerialNumber, " ")
	}
	standbys, rowsErr := caspace.RowsOf(s.machine)(caspace.Prefix(caspace.StandbyRows))
	for _, kv := range standbys {
		text = append(text, kv.Key...)
	}
	return string(text), cmp.Or(err, rowsErr)
}
