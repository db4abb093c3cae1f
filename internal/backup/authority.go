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

// BeginAuthority begins the file for a copy of one authority. It needs the right to take a backup, and opens for those for whom a backup would: so
// nobody gets a key by it that a backup would not give him.
func (s *Service) BeginAuthority(ctx context.Context, who policy.Principal, name string, recipients []string, w io.Writer) (io.WriteCloser, error) {
	if err := s.allow(who, actionAuthority, fmt.Sprintf("%s, recipients %q", name, recipients)); err != nil {
		return nil, err
	}
	o, err := s.fileOptions(ctx, Request{Recipients: recipients})
	if err != nil {
		return nil, err
	}
	o.Secrets = backupfile.Secrets{} // the cluster secret would open the keys of all other authorities
	o.Info.Kind, o.Info.Time = backupfile.KindAuthority, s.o.Now().UTC().Truncate(time.Second)
	return backupfile.NewWriter(w, o)
}
