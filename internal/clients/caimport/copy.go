package caimport

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
)

// maxCRLsSince returns a generous estimate of the number of CRLs that a CA has issued since it was
// exported.
func maxCRLsSince(copied, now time.Time) int64 {
	return 1_000_000 + max(0, int64(now.Sub(copied)/time.Second))
}

func isAge(name string) bool {
	f, err := userfile.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	const begin = "age-encryption.org/"
	head := make([]byte, len(begin))
	_, err = io.ReadFull(f, head)
	return err == nil && string(head) == begin
}

// openExport reads a file written by `holdfast ca export`. It reads the entire file, because the
// contents cannot be trusted until the signature is verified.
func (s *Source) openExport(name string) error {
	if s.o.Cert != "" || s.o.Key != "" || s.o.Chain != "" || s.o.Renewable && len(s.o.Issued) == 0 {
		return fmt.Errorf("%s is a self-contained CA export; omit --cert, --key, --chain and --renewable", name)
	}
	keys, err := s.o.Keys()
	if err != nil {
		return err
	}
	pass := func(head *pkitypes.Portable, each func(pkitypes.PortableRecord) error) error {
		f, err := userfile.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		r, err := backupfile.Open(f, keys)
		if err != nil {
			return err
		}
		defer r.Close()
		if r.Info.Kind != backupfile.KindAuthority {
			return fmt.Errorf("%s is a cluster backup, not a CA export; use holdfast restore instead", name)
		}
		if s.Copied = cmp.Or(s.Copied, r.Info.Time); !s.Copied.Equal(r.Info.Time) {
			return fmt.Errorf("%s changed during the import", name)
		}
		return decodeExport(r, head, each)
	}
	s.Authority = pkitypes.Portable{}
	if err := pass(&s.Authority, nil); err != nil {
		return err
	}
	chain, err := certs.ParseCertificates([]byte(s.Authority.Chain))
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	s.Certificate, s.Known, s.exportedCRLNumber, s.Files = chain[0], s.Copied, s.Authority.ListNumber, []string{name}
	s.records = append(s.records, func(each func(pkitypes.PortableRecord) error) error { return pass(new(pkitypes.Portable), each) })
	return nil
}

// decodeExport decodes the lines of a CA export. If each is nil, it skips the records.
func decodeExport(r io.Reader, head *pkitypes.Portable, each func(pkitypes.PortableRecord) error) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxFile)
	take := func(into any) error {
		dec := json.NewDecoder(bytes.NewReader(lines.Bytes()))
		dec.DisallowUnknownFields()
		if err := dec.Decode(into); err != nil {
			return cmp.Or(lines.Err(), fmt.Errorf("the CA export is corrupt or was written by a newer release: %w", err))
		}
		return nil
	}
	if !lines.Scan() {
		return cmp.Or(lines.Err(), errors.New("the CA export is empty"))
	}
	if err := take(head); err != nil {
		return err
	}
	for lines.Scan() {
		if each == nil {
			continue
		}
		var record pkitypes.PortableRecord
		if err := take(&record); err != nil {
			return err
		}
		if err := each(record); err != nil {
			return err
		}
	}
	return lines.Err()
}
