package caimport

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
)

const maxCertificate = 64 << 10

// tally counts the records in one category and keeps an example.
type tally struct {
	count   int64
	example string
}

func (t *tally) add(serial string) { t.count, t.example = t.count+1, serial }

// findings holds the observations about the records that are reported to the user.
type findings struct {
	good, missing, unreadable, foreign, onHold, withCompromiseTime, subordinateCAs, issuerSerialBound, noProfile tally

	unindexed int64             // certificate files that are not in the index
	newest    *x509.Certificate // newest certificate that contains CRL, OCSP or issuer URLs
}

// openDatabase reads the index, CRL number and CRLs that openssl ca maintains.
func (s *Source) openDatabase(l layout) error {
	for _, name := range slices.Compact(l.lists) {
		if name == "" {
			continue
		}
		if err := s.addCRLFile(name, false); err != nil {
			return err
		}
	}
	if l.crlNumber != "" {
		next, err := s.loadNumber(l.crlNumber)
		if err == nil {
			err = s.raiseCRLNumber(l.crlNumber, next.Sub(next, big.NewInt(1)))
		}
		if err != nil {
			return err
		}
	}
	if l.index == "" {
		if len(s.lists)+len(s.o.Lists) == 0 {
			s.note("no index or CRL was found, so NOTHING IS REVOKED by this import. Specify the openssl ca directory, or pass the latest CRL with --crl FILE")
		}
		if len(s.o.Issued) == 0 {
			s.note("no index was found: existing certificates remain valid, but are not listed and are unknown to OCSP. Use --issued FILE to record them")
		}
		return nil
	}
	if l.serial != "" {
		s.note("the counter in %s is not used: new serial numbers are random 128-bit values that never match an existing record", l.serial)
	}
	s.Files, s.found.unindexed = append(s.Files, l.index), countCertificates(l.newCerts)
	var before []byte
	s.records = append(s.records, func(each func(pkitypes.PortableRecord) error) error {
		sum, err := s.eachIndexed(l, each)
		if err == nil && before != nil && !bytes.Equal(sum, before) {
			return fmt.Errorf("%s changed during the import; stop all processes that run openssl ca, and retry the import", l.index)
		}
		before = sum
		return err
	})
	return nil
}

func (s *Source) loadNumber(name string) (*big.Int, error) {
	text, err := userfile.ReadText(name, 1024)
	if err != nil {
		return nil, err
	}
	n, err := parseHex("0" + userfile.Trim(string(text))) // some tutorials create an empty file
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	s.Files = append(s.Files, name)
	return n, nil
}

// countCertificates counts the files in a directory whose names follow the openssl ca convention
// for certificates.
func countCertificates(dir string) (n int64) {
	d, err := os.Open(dir)
	if err != nil {
		return 0
	}
	defer d.Close()
	for err == nil {
		var names []string
		names, err = d.Readdirnames(1000)
		for _, name := range names {
			if strings.TrimLeft(name, "0123456789ABCDEF") == ".pem" {
				n++
			}
		}
	}
	return n
}

// eachIndexed calls each for every index entry, with its certificate attached, and returns a digest
// of the index.
func (s *Source) eachIndexed(l layout, each func(pkitypes.PortableRecord) error) ([]byte, error) {
	f, err := userfile.Open(l.index)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var moved []string // easy-rsa moves certificates
	for _, name := range []string{"revoked/certs_by_serial", "renewed/certs_by_serial"} {
		if dir := first(filepath.Dir(l.index), name); dir != "" {
			moved = append(moved, dir)
		}
	}
	named, sum := s.namedCertificates(filepath.Dir(l.index)), sha256.New()
	err = scanIndex(l.index, io.TeeReader(f, sum), func(e entry) error {
		if e.onHold {
			s.found.onHold.add(e.file)
		}
		if e.hasCompromiseTime {
			s.found.withCompromiseTime.add(e.file)
		}
		certificates, err := loadCertificates(filepath.Join(l.newCerts, e.file+".pem"))
		if !errors.Is(err, os.ErrNotExist) {
			s.found.unindexed--
		}
		for i := 0; i < len(moved) && errors.Is(err, os.ErrNotExist); i++ {
			certificates, err = loadCertificates(filepath.Join(moved[i], e.file+".crt"))
		}
		if c := named[e.Serial]; c != nil && errors.Is(err, os.ErrNotExist) {
			certificates, err = []*x509.Certificate{c}, nil
		}
		switch {
		case errors.Is(err, os.ErrNotExist):
			s.found.missing.add(e.file)
		case errors.As(err, new(*os.PathError)):
			return err
		case err != nil || len(certificates[0].Raw) > maxCertificate || certificates[0].SignatureAlgorithm == x509.MD5WithRSA || certificates[0].SignatureAlgorithm == x509.UnknownSignatureAlgorithm:
			s.found.unreadable.add(e.file)
		case certificates[0].SerialNumber.Text(16) != e.Serial || !certs.SignedBy(certificates[0], s.Certificate):
			s.found.foreign.add(e.file)
		default:
			s.attach(&e.PortableRecord, certificates[0])
		}
		return each(e.PortableRecord)
	})
	return sum.Sum(nil), err
}

// namedCertificates returns, by serial number, the certificates whose file names do not tell that
// number: the files that the user specified, and those that easy-rsa has moved aside in dir. It skips
// unreadable files, whose index entries are then reported as having no file.
func (s *Source) namedCertificates(dir string) map[string]*x509.Certificate {
	names := slices.Clone(s.o.Issued)
	for _, aside := range []string{"renewed/issued", "expired"} {
		entries, _ := os.ReadDir(filepath.Join(dir, aside))
		for _, e := range entries {
			names = append(names, filepath.Join(dir, aside, e.Name()))
		}
	}
	found := map[string]*x509.Certificate{}
	for _, name := range names {
		certificates, _ := loadCertificates(name)
		for _, c := range certificates {
			if bytes.Equal(c.RawIssuer, s.Certificate.RawSubject) && !c.Equal(s.Certificate) {
				found[c.SerialNumber.Text(16)] = c
			}
		}
	}
	return found
}

// eachIndividual calls each for every certificate that the user specified individually.
func (s *Source) eachIndividual(each func(pkitypes.PortableRecord) error) error {
	for _, name := range s.o.Issued {
		certificates, err := loadCertificates(name)
		if err != nil {
			return err
		}
		for i, c := range certificates {
			own := certs.SignedBy(c, s.Certificate)
			if c.Equal(s.Certificate) || !own && i > 0 && c.IsCA { // skip the CA chain that follows a certificate
				continue
			}
			if !own {
				return fmt.Errorf("%s: the certificate for %q was not signed by this CA", name, c.Subject)
			}
			r := pkitypes.PortableRecord{Serial: c.SerialNumber.Text(16)}
			s.attach(&r, c)
			if err := each(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// attach adds a certificate to its record.
func (s *Source) attach(r *pkitypes.PortableRecord, c *x509.Certificate) {
	f := &s.found
	r.DER, r.Renewable = c.Raw, s.o.Renewable
	f.good.add(r.Serial)
	if !r.RevokedAt.IsZero() || s.o.Now.After(c.NotAfter) || c.Equal(s.Certificate) {
		return
	}
	if len(c.CRLDistributionPoints)+len(c.OCSPServer)+len(c.IssuingCertificateURL) > 0 && (f.newest == nil || !c.NotBefore.Before(f.newest.NotBefore)) {
		f.newest = c
	}
	if c.IsCA {
		f.subordinateCAs.add(r.Serial)
	} else if profile, _ := certs.Classify(c); profile == "" && s.o.Renewable {
		f.noProfile.add(r.Serial)
	}
	if !bytes.Equal(s.Certificate.RawSubject, s.Certificate.RawIssuer) && !certs.FitsAnchor(c, s.Certificate) {
		f.issuerSerialBound.add(r.Serial)
	}
}

// report converts the findings to notes.
func (s *Source) report() error {
	f := &s.found
	if f.foreign.count > 0 && f.good.count == 0 {
		return fmt.Errorf("%q has signed none of the certificates in the index; specify the matching CA certificate and key with --cert and --key", s.Certificate.Subject)
	}
	for _, n := range []struct {
		tally
		what, then string
	}{
		{f.missing, "certificates without a file", "These certificates are recorded using the data in the index"},
		{f.unreadable, "certificates whose file cannot be read or verified", "These certificates are recorded using the data in the index"},
		{f.foreign, "certificates whose file has a different issuer or serial number", "These certificates are recorded using the data in the index"},
		{f.onHold, "certificates on hold", "These certificates are revoked permanently, without a reason code"},
		{f.withCompromiseTime, "revocations that include a time of compromise", "Only the revocation time and reason are kept"},
		{f.subordinateCAs, "subordinate CA certificates", "These certificates remain valid and can be revoked, but Holdfast does not issue certificates of this type. Keep the CA key to renew them"},
		{f.issuerSerialBound, "certificates that reference their issuer's serial number", "OpenSSL cannot verify these certificates with the ca.pem from holdfast cert issue. Keep your existing CA file, which also verifies new certificates"},
		{f.noProfile, "certificates whose extended key usages match no profile", "These certificates cannot be renewed; issue new certificates instead"},
	} {
		if n.count > 0 {
			s.note("%s: %d, such as %s. %s", n.what, n.count, strings.ToUpper(n.example), n.then)
		}
	}
	if f.unindexed > 0 {
		s.note("certificate files that are not in the index: %d. If index entries were lost, their revocations were lost too. Use --issued FILE to record these certificates", f.unindexed)
	}
	if c := f.newest; c != nil && s.Copied.IsZero() { // tutorials often put the URLs in sections that are selected only on the command line
		s.importURLs(c.CRLDistributionPoints, c.IssuingCertificateURL, c.OCSPServer)
	}
	return nil
}
