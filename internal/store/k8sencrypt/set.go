package k8sencrypt

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Errors for a stored value that no provider can read. The messages match kube-apiserver's messages
// exactly.
const (
	reasonIdentity = "identity transformer tried to read encrypted data"
	reasonNoPrefix = "no matching prefix found"
)

// ErrReserved is returned by Encrypt for a value that would be stored in plain text but looks like
// an encrypted one.
var ErrReserved = fault.New(fault.Invalid, "a value that begins with k8s:enc: cannot be stored in plain text").
	WithHint("the value appears to be encrypted with one of the store's keys; give kube-apiserver's keys and the store's keys different names, and see `holdfast seal encryption forget --help`")

// Set applies a configuration to the keys under one prefix.
type Set struct {
	prefix []byte
	rules  map[GroupResource][]provider

	passthrough bool     // foreign values are stored and returned unchanged; see WithPassthrough
	own         []string // value prefixes of the store's own encryption keys
}

// NewSet returns a Set that applies c to the keys under prefix, which defaults to DefaultPrefix. A
// nil c means that the configuration was removed: all values are stored in plain text, and
// encrypted values are rejected.
func NewSet(c *Config, prefix string) *Set {
	if prefix == "" {
		prefix = DefaultPrefix
	}
	s := &Set{prefix: cleanPrefix(prefix), rules: map[GroupResource][]provider{}}
	if c == nil {
		return s
	}
	for _, r := range c.rules {
		for _, gr := range r.resources {
			s.rules[gr] = append(s.rules[gr], r.providers...)
		}
	}
	return s
}

// Prefix returns the prefix of the keys that s covers.
func (s *Set) Prefix() []byte { return bytes.Clone(s.prefix) }

// Covers reports whether key has the prefix of s.
func (s *Set) Covers(key []byte) bool { return bytes.HasPrefix(key, s.prefix) }

// Resource returns the resource of key. It returns false if s does not cover key or if key does not
// belong to an API object.
func (s *Set) Resource(key []byte) (gr GroupResource, ok bool) {
	if !s.Covers(key) {
		return GroupResource{}, false
	}
	return resourceOf(key[len(s.prefix):])
}

// providers returns the providers for a key. A nil result means that only identity applies.
func (s *Set) providers(key []byte) []provider {
	gr, ok := s.Resource(key)
	if !ok {
		return nil
	}
	for _, candidate := range []GroupResource{gr, {Group: gr.Group, Resource: "*"}, anyResource} {
		if list := s.rules[candidate]; list != nil {
			return list
		}
	}
	return nil
}

// WritePrefix returns the prefix of the values that Encrypt produces for key, such as
// "k8s:enc:aesgcm:v1:key1:", or "" for plaintext. WritePrefix is used only in tests, including the
// Kubernetes compatibility tests.
func (s *Set) WritePrefix(key []byte) string {
	list := s.providers(key)
	if len(list) == 0 || list[0].kind == kindIdentity {
		return ""
	}
	return list[0].kind.prefix() + list[0].keys[0].name + ":"
}

// Encrypt returns the stored representation of plain for the given store key. The value is
// encrypted with the first encryption key of the first provider.
func (s *Set) Encrypt(rand io.Reader, key, plain []byte) ([]byte, error) {
	if !s.Covers(key) || s.Foreign(plain) {
		return plain, nil
	}
	list := s.providers(key)
	if len(list) == 0 || list[0].kind == kindIdentity {
		if bytes.HasPrefix(plain, []byte(encPrefix)) {
			return nil, ErrReserved
		}
		return plain, nil
	}
	first := list[0].keys[0]
	body, err := first.sealer.seal(rand, plain, key)
	if err != nil {
		return nil, err
	}
	prefix := list[0].kind.prefix() + first.name + ":"
	return append(append(make([]byte, 0, len(prefix)+len(body)), prefix...), body...), nil
}

// Overhead returns an upper bound on the bytes that Encrypt adds to a value.
func (s *Set) Overhead() (most int) {
	for _, list := range s.rules {
		if len(list) > 0 && list[0].kind != kindIdentity {
			most = max(most, len(list[0].kind.prefix()+list[0].keys[0].name+":")+maxSealOverhead)
		}
	}
	return most
}

// Decrypt returns the plaintext of a stored value. It tries every provider whose prefix matches, in
// order. If stale is true, Encrypt would now use a different provider or key. Errors are faults
// whose reasons are kube-apiserver's error messages.
func (s *Set) Decrypt(key, stored []byte) (plain []byte, stale bool, err error) {
	if !s.Covers(key) || s.Foreign(stored) {
		return stored, false, nil
	}
	list := s.providers(key)
	if len(list) == 0 {
		if bytes.HasPrefix(stored, []byte(encPrefix)) {
			return nil, false, unreadable(reasonIdentity)
		}
		return stored, false, nil
	}
	var reasons reasons
	for i, p := range list {
		if p.kind == kindIdentity {
			if bytes.HasPrefix(stored, []byte(encPrefix)) {
				continue // a later provider may have the key
			}
			return stored, i != 0, nil
		}
		body, ok := bytes.CutPrefix(stored, []byte(p.kind.prefix()))
		if !ok {
			continue
		}
		plain, inner, err := p.open(body, key)
		if err == nil {
			return plain, inner || i != 0, nil
		}
		reasons.add(err)
	}
	if len(reasons.list) == 0 {
		return nil, false, unreadable(reasonNoPrefix)
	}
	return nil, false, unreadable(reasons.String())
}

// open tries every key whose name is at the beginning of the body.
func (p *provider) open(body, path []byte) (plain []byte, stale bool, err error) {
	var reasons reasons
	for i := range p.keys {
		k := &p.keys[i]
		rest, ok := bytes.CutPrefix(body, []byte(k.name+":"))
		if !ok {
			continue
		}
		plain, err := k.sealer.open(rest, path)
		if err == nil {
			return plain, i != 0, nil
		}
		reasons.add(err)
	}
	if len(reasons.list) > 0 {
		return nil, false, errors.New(reasons.String())
	}
	if p.kind == kindSecretbox {
		return nil, false, errNoBoxKey
	}
	return nil, false, errNoAESKey
}

// reasons collects the distinct reasons why a value could not be read, in order.
type reasons struct{ list []string }

func (r *reasons) add(err error) {
	// Flatten the list of reasons from a provider, as kube-apiserver does.
	for _, reason := range strings.Split(strings.Trim(err.Error(), "[]"), ", ") {
		if !slices.Contains(r.list, reason) {
			r.list = append(r.list, reason)
		}
	}
}

func (r *reasons) String() string {
	if len(r.list) == 1 {
		return r.list[0]
	}
	return "[" + strings.Join(r.list, ", ") + "]"
}

// unreadable returns the error for a value that cannot be read.
func unreadable(reason string) error {
	f := fault.New(fault.Corrupt, reason)
	switch reason {
	case reasonIdentity:
		return f.WithHint("the value is encrypted, but the current encryption configuration does not cover its resource; start a member with the --encryption-provider-config that was used to store it or, if kube-apiserver encrypted it, run: holdfast seal encryption forget --unknown-keys")
	case reasonNoPrefix:
		return f.WithHint("no provider in the current configuration can read the value; add `identity: {}` to the list for plain text values, or add the provider that was used to store the value")
	}
	return f.WithHint("the keys in the current configuration cannot decrypt the value; either a key's secret has changed or the stored data was modified")
}

// Label describes how a value is stored, based on its prefix: for example "aesgcm:key1",
// "kms:v2:name", or "identity" for plain text.
func Label(stored []byte) string {
	rest, ok := bytes.CutPrefix(stored, []byte(encPrefix))
	if !ok {
		return "identity"
	}
	// The prefix holds the kind, version and key name. Limit its length so that the label never
	// includes part of the body.
	const longest = 128
	parts := bytes.SplitN(rest[:min(len(rest), longest)], []byte{':'}, 4)
	if len(parts) < 4 {
		return "unknown"
	}
	for _, b := range bytes.Join(parts[:3], nil) {
		if b < 0x21 || b > 0x7e {
			return "unknown"
		}
	}
	if string(parts[0]) == "kms" {
		return "kms:" + string(parts[1]) + ":" + string(parts[2])
	}
	return string(parts[0]) + ":" + string(parts[2])
}
