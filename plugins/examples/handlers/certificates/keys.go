// Keys and certificates in PEM.

package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"time"
)

func newKey() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	return pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), err
}

func parseKey(keyPEM []byte) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode(keyPEM)
	if block == nil {
		return nil, errors.New("the private key is not valid PEM")
	}
	return x509.ParseECPrivateKey(block.Bytes)
}

func newCSR(keyPEM []byte, names []string) ([]byte, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: names}, key)
}

func parseLeaf(chainPEM []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(chainPEM)
	if block == nil {
		return nil, errors.New("the certificate is not valid PEM")
	}
	return x509.ParseCertificate(block.Bytes)
}

// matches reports whether a certificate is for this key and exactly these names.
func matches(leaf *x509.Certificate, keyPEM []byte, names []string) bool {
	key, err := parseKey(keyPEM)
	sameNames := slices.Equal(slices.Sorted(slices.Values(leaf.DNSNames)), slices.Sorted(slices.Values(names)))
	return err == nil && key.PublicKey.Equal(leaf.PublicKey) && sameNames
}

// renewalTime is when a third of the certificate's lifetime remains.
func renewalTime(leaf *x509.Certificate) time.Time {
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 3)
}
