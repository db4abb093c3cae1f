package backup

import (
	"context"
	"fmt"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

const actionAuthority = "authority export"

// BeginAuthority starts an export file for one CA. It requires the same permission as a backup and
// encrypts the file for the same recipients, so an export never discloses a key that a backup would
// not.
func (s *Service) BeginAuthority(ctx context.Context, who policy.Principal, name string, recipients []string, w io.Writer) (io.WriteCloser, error) {
	if err := s.allow(who, actionAuthority, fmt.Sprintf("%s, recipients %q", name, recipients)); err != nil {
		return nil, err
	}
	o, err := s.fileOptions(ctx, Request{Recipients: recipients})
	if err != nil {
		return nil, err
	}
	o.Secrets = backupfile.Secrets{} // the cluster secret would decrypt the keys of all other CAs
	o.Info.Kind, o.Info.Time = backupfile.KindAuthority, s.o.Now().UTC().Truncate(time.Second)
	return backupfile.NewWriter(w, o)
}
