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

// tally counts records that have something in common, and keeps one as an example.
type tally struct {
	count   int64
	example string
}

func (t *tally) add(serial string) { t.count, t.example = t.count+1, serial }

// findings are what people should know about the records.
type findings struct {
	good, missing, unreadable, foreign, held, dated, authorities, bound, unfit tally

	unindexed int64             // files of certificates that the index does not name
	newest    *x509.Certificate // of those that name addresses
}

// openDatabase reads what openssl ca keeps beside the key.
func (s *Source) openDatabase(l layout) error {
	for _, name := range slices.Compact(l.lists) {
		if name == "" {
			continue
		}
		if err := s.addLists(name, false); err != nil {
			return err
		}
	}
	if l.crlNumber != "" {
		next, err := s.loadNumber(l.crlNumber)
		if err == nil {
			err = s.listAbove(l.crlNumber, next.Sub(next, big.NewInt(1)))
		}
		if err != nil {
			return err
		}
	}
	if l.index == "" {
		if len(s.lists)+len(s.o.Lists) == 0 {
			s.note("there is no index and no revocation list, so NOTHING IS REVOKED by this import: name the directory of openssl ca, or its last list with --crl FILE")
		}
		if len(s.o.Issued) == 0 {
			s.note("there is no index: certificates from before stay good, but are not listed, and OCSP does not know them. --issued FILE puts them on record")
		}
		return nil
	}
	if l.serial != "" {
		s.note("%s does not go on: new serial numbers are random, of 128 bits, and never one that is on record", l.serial)
	}
	s.Files, s.found.unindexed = append(s.Files, l.index), countCertificates(l.newCerts)
	var before []byte
	s.records = append(s.records, func(each func(pkitypes.PortableRecord) error) error {
		sum, err := s.eachIndexed(l, each)
		if err == nil && before != nil && !bytes.Equal(sum, before) {
			return fmt.Errorf("%s has changed meanwhile: stop what uses openssl ca, and import again", l.index)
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
	n, err := parseHex("0" + userfile.Trim(string(text))) // guides create it empty
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	s.Files = append(s.Files, name)
	return n, nil
}

// countCertificates counts the files of a directory that are named as openssl ca names certificates.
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

// eachIndexed reads the index with the certificates that it names, and returns its digest.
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
	sum := sha256.New()
	err = scanIndex(l.index, io.TeeReader(f, sum), func(e entry) error {
		if e.held {
			s.found.held.add(e.file)
		}
		if e.dated {
			s.found.dated.add(e.file)
		}
		certificates, err := loadCertificates(filepath.Join(l.newCerts, e.file+".pem"))
		if !errors.Is(err, os.ErrNotExist) {
			s.found.unindexed--
		}
		for i := 0; i < len(moved) && errors.Is(err, os.ErrNotExist); i++ {
			certificates, err = loadCertificates(filepath.Join(moved[i], e.file+".crt"))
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

// eachLoose reads the certificates that were named one by one.
func (s *Source) eachLoose(each func(pkitypes.PortableRecord) error) error {
	for _, name := range s.o.Issued {
		certificates, err := loadCertificates(name)
		if err != nil {
			return err
		}
		for i, c := range certificates {
			own := certs.SignedBy(c, s.Certificate)
			if c.Equal(s.Certificate) || !own && i > 0 && c.IsCA { // the chain that follows a certificate
				continue
			}
			if !own {
				return fmt.Errorf("%s: the authority has not signed the certificate of %q", name, c.Subject)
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

// attach gives a record its certificate.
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
		f.authorities.add(r.Serial)
	} else if profile, _ := certs.Classify(c); profile == "" && s.o.Renewable {
		f.unfit.add(r.Serial)
	}
	if !bytes.Equal(s.Certificate.RawSubject, s.Certificate.RawIssuer) && !certs.FitsAnchor(c, s.Certificate) {
		f.bound.add(r.Serial)
	}
}

// report turns the findings into notes.
func (s *Source) report() error {
	f := &s.found
	if f.foreign.count > 0 && f.good.count == 0 {
		return fmt.Errorf("%q has signed none of the certificates in the index: name the certificate and key that belong to it (--cert, --key)", s.Certificate.Subject)
	}
	for _, n := range []struct {
		tally
		what, then string
	}{
		{f.missing, "certificates without a file", "They are on record as the index has them"},
		{f.unreadable, "certificates whose file cannot be read or verified", "They are on record as the index has them"},
		{f.foreign, "certificates whose file is of another issuer or serial number", "They are on record as the index has them"},
		{f.held, "certificates on hold", "They are revoked for good, without a reason"},
		{f.dated, "revocations with the time of the compromise", "They keep their own time and their reason only"},
		{f.authorities, "certificates of other CAs", "They stay good and can be revoked, but Holdfast issues no such ones: keep the key to renew them"},
		{f.bound, "certificates that name the serial number of their issuer", "OpenSSL does not verify them with the ca.pem of holdfast ca issue: keep the CA file that you have, which verifies new ones too"},
		{f.unfit, "certificates whose extended key usages fit no profile", "They are not renewed: issue them anew"},
	} {
		if n.count > 0 {
			s.note("%s: %d, such as %s. %s", n.what, n.count, strings.ToUpper(n.example), n.then)
		}
	}
	if f.unindexed > 0 {
		s.note("files of certificates that the index does not name: %d. If lines of it were lost, so were their revocations. --issued FILE puts them on record", f.unindexed)
	}
	if c := f.newest; c != nil && s.Copied.IsZero() { // guides have the addresses in sections that only the command line names
		s.takeURLs(c.CRLDistributionPoints, c.IssuingCertificateURL, c.OCSPServer)
	}
	return nil
}
