module orlop.dev/sdk

// Before Go 1.26, generating a key or a signature consumes a varying number of random bytes.
go 1.26
