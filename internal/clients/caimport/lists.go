package caimport

import (
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"math/big"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// parsedCRL holds the parts of a CRL that the import needs.
type parsedCRL struct {
	number     *big.Int // nil if the CRL has no number
	thisUpdate time.Time
	partial    bool // whether this is a delta CRL or a partitioned CRL
	entries    []certs.Revocation
}

// parseCRL parses a CRL. It returns nil if the CRL was not signed by own.
func parseCRL(der []byte, own *x509.Certificate) (*parsedCRL, error) {
	//lint:ignore SA1019 its successor refuses version 1, which openssl ca writes without crlnumber
	crl, err := x509.ParseDERCRL(der)
	if err != nil {
		return nil, errors.New("not a valid CRL")
	}
	//lint:ignore SA1019 likewise
	if own.CheckCRLSignature(crl) != nil {
		return nil, nil
	}
	l := &parsedCRL{thisUpdate: crl.TBSCertList.ThisUpdate}
	for _, e := range crl.TBSCertList.Extensions {
		switch e.Id.String() {
		case "2.5.29.20":
			if _, err := asn1.Unmarshal(e.Value, &l.number); err != nil {
				return nil, fmt.Errorf("invalid CRL number: %w", err)
			}
		case "2.5.29.27", "2.5.29.28":
			l.partial = true
		}
	}
	for _, line := range crl.TBSCertList.RevokedCertificates {
		var reason asn1.Enumerated
		for _, e := range line.Extensions {
			switch e.Id.String() {
			case "2.5.29.21":
				if _, err := asn1.Unmarshal(e.Value, &reason); err != nil {
					return nil, fmt.Errorf("invalid reason code for serial number %X: %w", line.SerialNumber, err)
				}
			case "2.5.29.29":
				return nil, errors.New("indirect CRLs with certificates from other issuers are not supported")
			}
		}
		if line.SerialNumber.Sign() < 0 || line.SerialNumber.BitLen() > 160 {
			return nil, errors.New("the CRL contains a serial number that is negative or longer than 20 bytes")
		}
		l.entries = append(l.entries, certs.Revocation{Serial: line.SerialNumber, At: line.RevocationTime, Reason: int(reason)})
	}
	return l, nil
}

// addCRLFile reads the CA's CRLs from a file, which may also contain CRLs of parent CAs. A file
// that the user specified must contain at least one CRL from this CA.
func (s *Source) addCRLFile(name string, named bool) error {
	text, err := userfile.ReadFile(name, pemfile.MaxSize)
	if err != nil || len(text) == 0 && !named {
		return err
	}
	blocks, err := pemfile.Find(text, pemfile.RevocationList, pemfile.Known)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	before := len(s.lists)
	for _, b := range blocks {
		l, err := parseCRL(b.Bytes, s.Certificate)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if l == nil {
			continue
		}
		if err := s.addCRL(name, l); err != nil {
			return err
		}
	}
	switch {
	case len(s.lists) > before:
		s.Files = append(s.Files, name)
	case named:
		return fmt.Errorf("%s contains no CRL signed by %q", name, s.Certificate.Subject)
	default:
		s.note("%s was skipped because it is not signed by this CA", name)
	}
	return nil
}

func (s *Source) addCRL(name string, l *parsedCRL) error {
	s.lists, s.Listed = append(s.lists, l), s.Listed+int64(len(l.entries))
	s.raiseCRLDate(l.thisUpdate)
	reasons, held := certs.Reasons(), 0
	for i := range l.entries {
		if reasons[l.entries[i].Reason] == "" {
			l.entries[i].Reason = 0
			held++
		}
	}
	if held > 0 {
		s.note("certificates on hold in %s: %d. These certificates are revoked permanently, without a reason code", name, held)
	}
	if l.number == nil {
		return nil
	}
	if !s.Copied.IsZero() && !l.partial && l.number.Cmp(big.NewInt(s.exportedCRLNumber)) >= 0 {
		if s.CaughtUp = true; l.thisUpdate.After(s.Known) {
			s.Known = l.thisUpdate
		}
	}
	return s.raiseCRLNumber(name, l.number)
}

// raiseCRLNumber ensures that the next CRL number is greater than number, which was read from file.
func (s *Source) raiseCRLNumber(file string, number *big.Int) error {
	switch {
	case number.IsInt64() && number.Int64() < pkitypes.MaxCRLNumber:
		s.Authority.ListNumber = max(s.Authority.ListNumber, number.Int64())
	case s.o.NextList == 0:
		return fmt.Errorf("%s: the CRL number exceeds the supported maximum of 2^62; restart the numbering with --crl-number 1, and clear the previous CRL from clients that compare CRL numbers", file)
	}
	return nil
}

// raiseCRLDate ensures that the next CRL is dated later than t.
func (s *Source) raiseCRLDate(t time.Time) {
	if t.After(s.Authority.ListDate) {
		s.Authority.ListDate = t
	}
}

func (s *Source) eachCRLEntry(each func(pkitypes.PortableRecord) error) error {
	for _, l := range s.lists {
		for _, line := range l.entries {
			if err := each(pkitypes.PortableRecord{Serial: line.Serial.Text(16), RevokedAt: line.At, Reason: line.Reason}); err != nil {
				return err
			}
		}
	}
	return nil
}
