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

// list is what counts of a revocation list.
type list struct {
	number  *big.Int // nil: it has none
	this    time.Time
	partial bool // a delta, or one of several parts
	lines   []certs.Revocation
}

// parseList reads a revocation list; nil if own has not signed it.
func parseList(der []byte, own *x509.Certificate) (*list, error) {
	//lint:ignore SA1019 its successor refuses version 1, which openssl ca writes without crlnumber
	crl, err := x509.ParseDERCRL(der)
	if err != nil {
		return nil, errors.New("it is no revocation list, or a damaged one")
	}
	//lint:ignore SA1019 likewise
	if own.CheckCRLSignature(crl) != nil {
		return nil, nil
	}
	l := &list{this: crl.TBSCertList.ThisUpdate}
	for _, e := range crl.TBSCertList.Extensions {
		switch e.Id.String() {
		case "2.5.29.20":
			if _, err := asn1.Unmarshal(e.Value, &l.number); err != nil {
				return nil, fmt.Errorf("its number: %w", err)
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
					return nil, fmt.Errorf("the reason for %X: %w", line.SerialNumber, err)
				}
			case "2.5.29.29":
				return nil, errors.New("it is an indirect list, with certificates of other issuers")
			}
		}
		if line.SerialNumber.Sign() < 0 || line.SerialNumber.BitLen() > 160 {
			return nil, errors.New("a serial number in it is negative, or has more than 20 bytes")
		}
		l.lines = append(l.lines, certs.Revocation{Serial: line.SerialNumber, At: line.RevocationTime, Reason: int(reason)})
	}
	return l, nil
}

// addLists reads the authority's lists in a file, which may have those of the CAs above too. One that the user has named must have some.
func (s *Source) addLists(name string, named bool) error {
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
		l, err := parseList(b.Bytes, s.Certificate)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if l == nil {
			continue
		}
		if err := s.addList(name, l); err != nil {
			return err
		}
	}
	switch {
	case len(s.lists) > before:
		s.Files = append(s.Files, name)
	case named:
		return fmt.Errorf("%s has no revocation list that %q has signed", name, s.Certificate.Subject)
	default:
		s.note("%s is left out: the authority has not signed it", name)
	}
	return nil
}

func (s *Source) addList(name string, l *list) error {
	s.lists, s.Listed = append(s.lists, l), s.Listed+int64(len(l.lines))
	s.listAfter(l.this)
	reasons, held := certs.Reasons(), 0
	for i := range l.lines {
		if reasons[l.lines[i].Reason] == "" {
			l.lines[i].Reason = 0
			held++
		}
	}
	if held > 0 {
		s.note("certificates on hold in %s: %d. They are revoked for good, without a reason", name, held)
	}
	if l.number == nil {
		return nil
	}
	if !s.Copied.IsZero() && !l.partial && l.number.Cmp(big.NewInt(s.copiedList)) >= 0 {
		if s.CaughtUp = true; l.this.After(s.Known) {
			s.Known = l.this
		}
	}
	return s.listAbove(name, l.number)
}

// listAbove has the next list get a higher number than one that a file has.
func (s *Source) listAbove(file string, number *big.Int) error {
	switch {
	case number.IsInt64() && number.Int64() < pkitypes.MaxListNumber:
		s.Authority.ListNumber = max(s.Authority.ListNumber, number.Int64())
	case s.o.NextList == 0:
		return fmt.Errorf("%s: numbers of revocation lists go up to 2^62 here, and this one is higher: begin anew with --crl-number 1; clients that compare numbers then have to forget the former list", file)
	}
	return nil
}

// listAfter has the next list get a later date than t.
func (s *Source) listAfter(t time.Time) {
	if t.After(s.Authority.ListDate) {
		s.Authority.ListDate = t
	}
}

func (s *Source) eachListed(each func(pkitypes.PortableRecord) error) error {
	for _, l := range s.lists {
		for _, line := range l.lines {
			if err := each(pkitypes.PortableRecord{Serial: line.Serial.Text(16), RevokedAt: line.At, Reason: line.Reason}); err != nil {
				return err
			}
		}
	}
	return nil
}
