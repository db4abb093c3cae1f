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

var errPassword = errors.New("the password does not open it")

// openKey is parseKey with more tries: openssl on Unix takes a CR and a byte-order mark in a
// password file for parts of the password.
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

// parseKey reads a private key in any of OpenSSL's forms, or a PKCS #12 file with its certificates. password is called if one is needed.
func parseKey(data []byte, password func() (string, error)) (_ crypto.Signer, certs []*x509.Certificate, err error) {
	defer func() {
		if recover() != nil { // both libraries hand lengths from the file to crypto/cipher, which panics at wrong ones
			err = errors.New("the encrypted key is damaged")
		}
	}()
	if bytes.HasPrefix(data, []byte{0xfe, 0xed, 0xfe, 0xed}) {
		return nil, nil, errors.New("it is in Java's JKS: keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12 makes PKCS #12 of it")
	}
	var key any
	var outer struct{ First asn1.RawValue }
	_, notDER := asn1.Unmarshal(data, &outer)
	if notDER == nil && string(outer.First.FullBytes) == "\x02\x01\x03" || len(data) > 1 && data[0] == 0x30 && data[1] == 0x80 { // its version, or BER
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
		err = errors.New("the key cannot sign")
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
		return nil, nil, fmt.Errorf("%w: it has to have one key, with its certificate. `openssl pkcs12 -in FILE -out ca.pem` writes what is in it as PEM, which can be imported", err)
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
		key, _, err = pkcs8.ParsePrivateKey(b.Bytes, []byte(word))
	} else {
		var der []byte
		//lint:ignore SA1019 OpenSSL before 3.0 wrote keys so; its weakness needs an attacker who sends ciphertexts
		if der, err = x509.DecryptPEMBlock(&pem.Block{Headers: map[string]string{"DEK-Info": b.Cipher}, Bytes: b.Bytes}, []byte(word)); err == nil {
			key, err = plainKey(der)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w. If it is the right one, the cipher or the kind of key is not known here: `openssl pkey -in KEY -aes256 -out NEW` changes the cipher", errPassword)
	}
	return key, nil
}

func plainKey(der []byte) (any, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	return nil, errors.New("it is damaged, or neither PKCS #12 nor a key of RSA, P-256, P-384 or P-521 (a curve has to be named, not given by explicit parameters)")
}
