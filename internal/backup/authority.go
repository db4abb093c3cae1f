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

// BeginAuthority starts an export file for one CA. An export requires the same permission as a
// backup and is encrypted for the same recipients. An export therefore discloses keys only to
// parties that can already read them from a backup.
func (s *Service) BeginAuthority(ctx context.Context, who policy.Principal, name string, recipients []string, w io.Writer) (io.WriteCloser, error) {
	if err := s.allow(who, policy.CATransfer, actionAuthority, fmt.Sprintf("%s, recipients %q", name, recipients)); err != nil {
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
