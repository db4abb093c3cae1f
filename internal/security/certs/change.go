package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Changes returns a human-readable list of the differences between p and next.
func (p *Policy) Changes(next *Policy) (changes []string, err error) {
	was, err := p.values()
	if err != nil {
		return nil, err
	}
	is, err := next.values()
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(is)) {
		if !bytes.Equal(was[key], is[key]) {
			changes = append(changes, fmt.Sprintf("%s from %s to %s", key, was[key], is[key]))
		}
	}
	return changes, nil
}

// values returns the JSON encoding of each policy field.
func (p *Policy) values() (map[string]json.RawMessage, error) {
	whole := *p
	if whole.RenewGrace == nil {
		whole.RenewGrace = new(Duration(DefaultRenewGrace))
	}
	text, err := json.Marshal(whole)
	if err != nil {
		return nil, err
	}
	values := map[string]json.RawMessage{"own-profiles": json.RawMessage("{}")}
	return values, json.Unmarshal(text, &values)
}

// ReissueProblem explains why the policy would not reissue a certificate unchanged. The result is
// "" if the certificate can be reissued unchanged.
func (p *Policy) ReissueProblem(now time.Time, issuer, leaf *x509.Certificate, form Form) string {
	p = p.For(form.Name)
	if life := leaf.NotAfter.Sub(leaf.NotBefore) - longBackdate; life > time.Duration(p.MaxLife) {
		return fmt.Sprintf("it was issued for %s, but the maximum is %s, which is what a renewal gets", Duration(life.Round(time.Minute)), p.MaxLife)
	}
	_, out, err := p.template(Source{Now: now}, issuer, Order{Form: form, Request: &x509.CertificateRequest{
		PublicKey: leaf.PublicKey, RawSubject: leaf.RawSubject, DNSNames: leaf.DNSNames, IPAddresses: leaf.IPAddresses, EmailAddresses: leaf.EmailAddresses, URIs: leaf.URIs,
	}})
	var refusal *fault.Error
	switch {
	case errors.As(err, &refusal) && refusal.Hint != "":
		return withoutRemedy(err)
	case err != nil:
		return err.Error()
	}
	return strings.Join(out.Notes, "; ")
}
