package caimport

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"sync"

	"github.com/youmark/pkcs8"
	"software.sslmate.com/src/go-pkcs12"

	"holdfast.dev/holdfast/internal/security/pemfile"
)

var errPassword = errors.New("the password does not decrypt the key")

// openKey is like parseKey, but also tries variants of the password. On Unix, openssl treats a
// carriage return or byte-order mark in a password file as part of the password.
func openKey(data []byte, password func() (string, error)) (crypto.Signer, []*x509.Certificate, error) {
	password = sync.OnceValues(password)
	key, certs, err := parseKey(data, password)
	for _, marks := range [][2]string{{"", "\r"}, {"\ufeff", ""}, {"\ufeff", "\r"}} {
		if errors.Is(err, errPassword) {
			key, certs, err = parseKey(data, func() (string, error) {
				word, err := password()
				return marks[0] + word + marks[1], err
			})
		}
	}
	return key, certs, err
}

// parseKey parses a private key in any OpenSSL format, or a PKCS #12 file with its certificates. It
// calls password only if a password is needed.
func parseKey(data []byte, password func() (string, error)) (_ crypto.Signer, certs []*x509.Certificate, err error) {
	defer func() {
		if recover() != nil { // both libraries pass untrusted lengths to crypto/cipher, which panics on invalid input
			err = errors.New("the encrypted key is corrupt")
		}
	}()
	if bytes.HasPrefix(data, []byte{0xfe, 0xed, 0xfe, 0xed}) {
		return nil, nil, errors.New("the Java JKS format is not supported; convert it to PKCS #12 with keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12")
	}
	var key any
	var outer struct{ First asn1.RawValue }
	_, notDER := asn1.Unmarshal(data, &outer)
	if notDER == nil && string(outer.First.FullBytes) == "\x02\x01\x03" || len(data) > 1 && data[0] == 0x30 && data[1] == 0x80 { // PKCS #12 is recognized by its version number or by BER encoding
		key, certs, err = openPKCS12(data, password)
	} else {
		var b pemfile.Block
		if b, err = pemfile.FindOne(data, pemfile.PrivateKey, pemfile.Known); err == nil {
			b.Encrypted = b.Encrypted || notDER == nil && outer.First.Tag == asn1.TagSequence
			key, err = openBlock(b, password)
		}
	}
	signer, ok := key.(crypto.Signer)
	if err == nil && !ok {
		err = errors.New("the key does not support signing")
	}
	return signer, certs, err
}

func openPKCS12(data []byte, password func() (string, error)) (any, []*x509.Certificate, error) {
	key, cert, others, err := pkcs12.DecodeChain(data, "")
	if errors.Is(err, pkcs12.ErrIncorrectPassword) {
		var word string
		if word, err = password(); err != nil {
			return nil, nil, err
		}
		key, cert, others, err = pkcs12.DecodeChain(data, word)
	}
	switch {
	case errors.Is(err, pkcs12.ErrIncorrectPassword):
		return nil, nil, errPassword
	case err != nil:
		return nil, nil, fmt.Errorf("%w: the file must contain exactly one key and its certificate. Convert it with `openssl pkcs12 -in FILE -out ca.pem` and import the PEM file", err)
	}
	return key, append(others, cert), nil
}

func openBlock(b pemfile.Block, password func() (string, error)) (any, error) {
	if !b.Encrypted {
		return plainKey(b.Bytes)
	}
	word, err := password()
	if err != nil {
		return nil, err
	}
	var key any
	if b.Cipher == "" {
		limitScrypt()
		if key, _, err = pkcs8.ParsePrivateKey(b.Bytes, []byte(word)); errors.Is(err, errScryptCost) {
			return nil, err
		}
	} else {
		var der []byte
		//lint:ignore SA1019 OpenSSL before 3.0 wrote keys so; its weakness needs an attacker who sends ciphertexts
		if der, err = x509.DecryptPEMBlock(&pem.Block{Headers: map[string]string{"DEK-Info": b.Cipher}, Bytes: b.Bytes}, []byte(word)); err == nil {
			key, err = plainKey(der)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w. If the password is correct, the cipher or key type is not supported; change the cipher with `openssl pkey -in KEY -aes256 -out NEW`", errPassword)
	}
	return key, nil
}

func plainKey(der []byte) (any, error) {
	if key := pemfile.ParsePrivateKey(der); key != nil {
		return key, nil
	}
	return nil, errors.New("the file is corrupt, or is neither PKCS #12 nor an RSA, P-256, P-384 or P-521 key (explicit curve parameters are not supported)")
}
