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

// Options specifies where to find a CA. Now and all function fields are required.
type Options struct {
	From            string   // directory or file; optional if Cert or Config is set
	Config, Section string   // equivalent to the -config and -name options of openssl ca
	Cert, Key       string   // override the certificate and key found in From
	Chain           string   // certificates of the parent CAs
	Lists, Issued   []string // additional CRL and certificate files
	NextList        int64    // next CRL number; 0 continues the existing sequence
	Renewable       bool     // allow holders to renew valid certificates

	Password func(file string) (string, error)
	Keys     func() (backupfile.Keys, error) // returns the keys for a CA export
	Env      func(string) (string, bool)
	Progress func() // called for each record
	Now      time.Time
}

// Source is a CA whose files have been read and validated.
type Source struct {
	Authority   pkitypes.Portable
	Certificate *x509.Certificate
	Files       []string // files that were read, excluding individual certificates
	Notes       []string // human-readable notes on what changes with the import

	Records, Issued, Revoked int64 // Issued and Revoked exclude CRL entries
	Listed                   int64 // number of CRL entries

	// The following fields are set only for a CA export.
	Copied   time.Time // time of the export
	Known    time.Time // time up to which revocations are known
	CaughtUp bool      // whether a supplied CRL is at least as recent as the export

	o                 Options
	lists             []*parsedCRL
	exportedCRLNumber int64 // current CRL number at the time of the export
	records           []func(each func(pkitypes.PortableRecord) error) error
	found             findings
}

const maxFile = 1 << 20 // size limit for key and certificate files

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

// Open reads a CA and validates all of its records.
func Open(ctx context.Context, o Options) (*Source, error) {
	s := &Source{o: o, Authority: pkitypes.Portable{Policy: certs.DefaultPolicy()}}
	if err := s.open(); err != nil {
		return nil, err
	}
	for _, name := range o.Lists {
		if err := s.addCRLFile(name, true); err != nil {
			return nil, err
		}
	}
	s.records = append(s.records, s.eachIndividual)
	if err := s.survey(ctx); err != nil {
		return nil, err
	}
	if !s.Copied.IsZero() {
		s.Authority.ListNumber += maxCRLsSince(s.Copied, o.Now)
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
		err = fmt.Errorf("--config and --section require a directory, but %s is a file", from)
	case info.Mode().IsRegular() && isAge(from):
		return s.openExport(from)
	}
	if err != nil {
		return err
	}
	if l.cert, l.key = cmp.Or(s.o.Cert, l.cert), cmp.Or(s.o.Key, l.key); l.cert == "" || l.key == "" {
		return fmt.Errorf("%s contains no CA certificate and key with standard file names; specify --config FILE, or --cert FILE and --key FILE", from)
	}
	if err := s.openKeyAndChain(l); err != nil {
		return err
	}
	return s.openDatabase(l)
}

// openKeyAndChain reads the CA's key, certificate and chain.
func (s *Source) openKeyAndChain(l layout) error {
	data, err := userfile.ReadFile(l.key, maxFile)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w; specify the CA key with --key FILE", err)
	}
	if err != nil {
		return err
	}
	key, certificates, err := openKey(data, func() (string, error) { return s.o.Password(l.key) })
	if err != nil && l.key == l.cert && bytes.Contains(data, []byte("CERTIFICATE")) && !bytes.Contains(data, []byte("PRIVATE KEY")) {
		return fmt.Errorf("%s contains no key; specify the key with --key FILE", l.key)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", l.key, err)
	}
	if certificates == nil || l.cert != l.key {
		more, err := loadCertificates(l.cert)
		if err != nil {
			return fmt.Errorf("%w (specify the CA certificate with --cert FILE)", err)
		}
		certificates = append(more, certificates...)
	}
	s.Files = slices.Compact(append(s.Files, l.cert, l.key))
	certificates = s.validFirst(certificates)
	at := slices.IndexFunc(certificates, func(c *x509.Certificate) bool { return certs.KeyMatches(key, c) })
	if at < 0 {
		return fmt.Errorf("%s is not the key for any certificate in %s; specify a matching certificate and key with --cert and --key", l.key, l.cert)
	}
	s.Certificate = certificates[at]
	chain, err := s.chain(certificates, filepath.Dir(l.cert))
	if err != nil {
		return err
	}
	if err := certs.CheckImported(s.o.Now, chain, key.Public()); err != nil {
		return err
	}
	for _, f := range certs.StrictFaults(chain) {
		s.note("%s: clients with strict verification, such as Python 3.13 and later, will continue to reject certificates issued under it", f)
	}
	text, err := certs.EncodeKey(key)
	s.Authority.Chain, s.Authority.Key = string(certs.EncodeCertificates(chain...)), string(text)
	return err
}

// validFirst moves currently valid certificates to the front. If a CA was renewed with the same
// key, its file often still contains the previous certificate.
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

// chain builds the CA's certificate chain from known, the Chain option, and conventional file
// locations.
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
			return nil, fmt.Errorf("%s does not contain the certificate of the parent CA %q", s.o.Chain, last.Issuer)
		}
		if at < 0 {
			s.note("the certificate of the parent CA %q was not found, so its constraints are not checked. Specify the parent certificate with --chain FILE", last.Issuer)
			break
		}
		chain = append(chain, known[at])
	}
	return chain, nil
}

// Each rereads the records and calls each for every record. CRL entries come last, because CRLs are
// backdated and do not record who revoked a certificate.
func (s *Source) Each(each func(pkitypes.PortableRecord) error) error {
	if err := s.eachKept(each); err != nil {
		return err
	}
	return s.eachCRLEntry(each)
}

func (s *Source) eachKept(each func(pkitypes.PortableRecord) error) error {
	for _, records := range s.records {
		if err := records(each); err != nil {
			return err
		}
	}
	return nil
}

// survey counts the records and adds notes about its findings.
func (s *Source) survey(ctx context.Context) error {
	s.Records = s.Listed
	compromised := 0
	err := s.eachKept(func(r pkitypes.PortableRecord) error {
		if s.Records++; s.Records > pkitypes.MaxImport {
			return fmt.Errorf("the import has more than %d records; omit the records of expired certificates", pkitypes.MaxImport)
		}
		if r.CompromisedKey != "" {
			compromised++
		}
		if r.DER != nil || !r.NotAfter.IsZero() {
			s.Issued++
		}
		if !r.RevokedAt.IsZero() {
			s.Revoked++
			s.raiseCRLDate(r.RevokedAt) // a CRL must not predate any of its entries
		}
		s.o.Progress()
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	if compromised > 0 {
		s.note("keys that were revoked as compromised: %d. After the import, no CA of the cluster certifies these keys", compromised)
	}
	return s.report()
}
