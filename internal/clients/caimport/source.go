package caimport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// Options say where an authority is. The functions and Now are required.
type Options struct {
	From            string   // a directory or a file; may be empty with Cert or Config
	Config, Section string   // as -config and -name of openssl ca
	Cert, Key       string   // in the place of those that From has
	Chain           string   // certificates above the authority's
	Lists, Issued   []string // more revocation lists and certificates
	NextList        int64    // the number of the next revocation list; 0: the one that follows
	Renewable       bool     // holders may renew what is valid

	Password func(file string) (string, error)
	Keys     func() (backupfile.Keys, error) // for a copy
	Env      func(string) (string, bool)
	Progress func() // called for each record
	Now      time.Time
}

// Source is an authority whose files have all been read once.
type Source struct {
	Authority   pkitypes.Portable
	Certificate *x509.Certificate
	Files       []string // that were read, but for those of single certificates
	Notes       []string // what is not as it was, for people

	Records, Issued, Revoked int64 // Issued and Revoked without Lists
	Listed                   int64 // the lines of revocation lists

	// Of a copy only:
	Copied   time.Time // when it was made
	Known    time.Time // until when revocations are known
	CaughtUp bool      // a revocation list was given that is not older than the copy's

	o          Options
	lists      []*list
	copiedList int64 // the number of the list that was in force when a copy was made
	records    []func(each func(pkitypes.PortableRecord) error) error
	found      findings
}

const maxFile = 1 << 20 // of keys and certificates

func loadCertificates(name string) ([]*x509.Certificate, error) {
	data, err := userfile.ReadFile(name, maxFile)
	if err != nil {
		return nil, err
	}
	certs, err := pemfile.Certificates(data, pemfile.Known)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return certs, nil
}

func (s *Source) note(format string, args ...any) {
	s.Notes = append(s.Notes, fmt.Sprintf(format, args...))
}

// Open reads an authority, and checks all of its records.
func Open(ctx context.Context, o Options) (*Source, error) {
	s := &Source{o: o, Authority: pkitypes.Portable{Policy: certs.DefaultPolicy()}}
	if err := s.open(); err != nil {
		return nil, err
	}
	for _, name := range o.Lists {
		if err := s.addLists(name, true); err != nil {
			return nil, err
		}
	}
	s.records = append(s.records, s.eachLoose)
	if err := s.survey(ctx); err != nil {
		return nil, err
	}
	if !s.Copied.IsZero() {
		s.Authority.ListNumber += listsSince(s.Copied, o.Now)
	}
	if o.NextList != 0 {
		s.Authority.ListNumber = o.NextList - 1
	}
	if s.Authority.ListDate.After(o.Now) {
		s.Authority.ListDate = o.Now
	}
	return s, nil
}

func (s *Source) open() error {
	from := s.o.From
	if from == "" && s.o.Config != "" {
		from = filepath.Dir(s.o.Config)
	}
	from = cmp.Or(from, s.o.Cert)
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	l := layout{cert: from, key: from}
	switch dir := filepath.Dir(from); {
	case info.IsDir():
		l, err = s.findLayout(from)
	case s.o.Config == "" && slices.Contains(configsIn(dir), filepath.Clean(from)):
		s.o.Config = from
		l, err = s.findLayout(dir)
	case s.o.Config != "" || s.o.Section != "":
		err = fmt.Errorf("--config and --section are for a directory, and %s is a file", from)
	case info.Mode().IsRegular() && isAge(from):
		return s.openCopy(from)
	}
	if err != nil {
		return err
	}
	if l.cert, l.key = cmp.Or(s.o.Cert, l.cert), cmp.Or(s.o.Key, l.key); l.cert == "" || l.key == "" {
		return fmt.Errorf("%s has no certificate and key of an authority under the usual names: give --config FILE, or --cert FILE and --key FILE", from)
	}
	if err := s.openPair(l); err != nil {
		return err
	}
	return s.openDatabase(l)
}

// openPair reads the key, its certificate, and those above.
func (s *Source) openPair(l layout) error {
	data, err := userfile.ReadFile(l.key, maxFile)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: name the authority's key with --key FILE", err)
	}
	if err != nil {
		return err
	}
	key, certificates, err := openKey(data, func() (string, error) { return s.o.Password(l.key) })
	if err != nil && l.key == l.cert && bytes.Contains(data, []byte("CERTIFICATE")) && !bytes.Contains(data, []byte("PRIVATE KEY")) {
		return fmt.Errorf("%s has no key: name it with --key FILE", l.key)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", l.key, err)
	}
	if certificates == nil || l.cert != l.key {
		more, err := loadCertificates(l.cert)
		if err != nil {
			return fmt.Errorf("%w (--cert FILE names the authority's certificate)", err)
		}
		certificates = append(more, certificates...)
	}
	s.Files = slices.Compact(append(s.Files, l.cert, l.key))
	certificates = s.validFirst(certificates)
	at := slices.IndexFunc(certificates, func(c *x509.Certificate) bool { return certs.Fits(key, c) })
	if at < 0 {
		return fmt.Errorf("%s is not the key of a certificate in %s: name the two that belong together with --cert and --key", l.key, l.cert)
	}
	s.Certificate = certificates[at]
	chain, err := s.chain(certificates, filepath.Dir(l.cert))
	if err != nil {
		return err
	}
	if err := certs.CheckAdopted(s.o.Now, chain, key.Public()); err != nil {
		return err
	}
	for _, f := range certs.StrictFaults(chain) {
		s.note("%s: clients that verify strictly, as Python from 3.13 on, refuse what is below it, as they did before", f)
	}
	text, err := certs.EncodeKey(key)
	s.Authority.Chain, s.Authority.Key = string(certs.EncodeCertificates(chain...)), string(text)
	return err
}

// validFirst puts the certificates that are valid before the others: a file often keeps the former one of a CA that was renewed with its key.
func (s *Source) validFirst(certs []*x509.Certificate) []*x509.Certificate {
	var valid, others []*x509.Certificate
	for _, c := range certs {
		if s.o.Now.Before(c.NotBefore) || s.o.Now.After(c.NotAfter) {
			others = append(others, c)
		} else {
			valid = append(valid, c)
		}
	}
	return append(valid, others...)
}

// chain returns the authority's certificate and those above it: from known, the option, and where guides keep them.
func (s *Source) chain(known []*x509.Certificate, dir string) ([]*x509.Certificate, error) {
	if s.o.Chain != "" {
		given, err := loadCertificates(s.o.Chain)
		if err != nil {
			return nil, err
		}
		known, s.Files = append(given, known...), append(s.Files, s.o.Chain)
	} else {
		for _, name := range []string{"ca-chain.cert.pem", "chain.pem", "../../certs/ca.cert.pem"} {
			if more, err := loadCertificates(filepath.Join(dir, name)); err == nil {
				known = append(known, more...)
			}
		}
	}
	known = s.validFirst(known)
	chain := []*x509.Certificate{s.Certificate}
	for last := chain[0]; !certs.SignedBy(last, last); last = chain[len(chain)-1] {
		at := slices.IndexFunc(known, func(c *x509.Certificate) bool { return !slices.ContainsFunc(chain, c.Equal) && certs.SignedBy(last, c) })
		if at < 0 && s.o.Chain != "" && len(chain) == 1 {
			return nil, fmt.Errorf("%s does not have the certificate of %q that has signed the authority's", s.o.Chain, last.Issuer)
		}
		if at < 0 {
			s.note("the certificate of %q, above the authority, was not found, so its constraints are not checked: --chain FILE names it", last.Issuer)
			break
		}
		chain = append(chain, known[at])
	}
	return chain, nil
}

// Each reads the records again. Those of lists come last: lists are backdated, and do not say who has revoked.
func (s *Source) Each(each func(pkitypes.PortableRecord) error) error {
	if err := s.eachKept(each); err != nil {
		return err
	}
	return s.eachListed(each)
}

func (s *Source) eachKept(each func(pkitypes.PortableRecord) error) error {
	for _, records := range s.records {
		if err := records(each); err != nil {
			return err
		}
	}
	return nil
}

// survey counts the records, and notes what it finds in them.
func (s *Source) survey(ctx context.Context) error {
	s.Records = s.Listed
	err := s.eachKept(func(r pkitypes.PortableRecord) error {
		if s.Records++; s.Records > pkitypes.MaxImport {
			return fmt.Errorf("there are more than %d records: leave out those of certificates that have ended", pkitypes.MaxImport)
		}
		if r.DER != nil || !r.NotAfter.IsZero() {
			s.Issued++
		}
		if !r.RevokedAt.IsZero() {
			s.Revoked++
			s.listAfter(r.RevokedAt) // a list has no later time in it than its own
		}
		s.o.Progress()
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	return s.report()
}
