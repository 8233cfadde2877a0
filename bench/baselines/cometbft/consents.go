package main

// The checks and rows of p2pledger's contract for a consent that a patient signs herself, so that both systems do the
// same work. Keys and values are those of p2pledger's state. Forms that the benchmark never sends are refused.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/big"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

const (
	accountRow, noncesRow, validatorRow        = "\x01", "\x02", "\x05"
	keyOwnerRow, identityRow, statusRow        = "\x12", "\x13", "\x17"
	consentRow, consentPatientRow, totalsRow   = "\x30", "\x31", "\x32"
	deceasedRow, refusalsRow, guardianshipRow  = "\x35", "\x45", "\x80"
	grantTag, nonceWindow, consentsMax         = 20, 1024, 256
	consentBytesMax, expiryAheadMs, idByteSize = 256 << 10, 24 * 3600 * 1000, 16
)

var errRefused = errors.New("refused")

// msgpack decodes an array into a struct's fields in order.
type grant struct {
	Tag                                             int
	ID, Patient                                     []byte
	Capacity, Base                                  string
	Actors                                          [][]byte
	Purposes                                        []string
	Compartments                                    [][]byte
	Months                                          []int
	FromMs, ToMs, UsesMax                           uint64
	Exceptions                                      []msgpack.RawMessage
	Glass                                           string
	Document, Evidence                              []byte
	Labels, Classes, Records, Authors, Visits, Team [][]byte
}

type keyOwner struct {
	Kind    string
	ID      []byte
	Retired *uint64
}

type identity struct {
	ID                                  []byte
	Kind                                string
	Key, Box, Organisation, Attestation []byte
	IsSuspended                         bool
	Registered, Periods                 uint64
	Revoked                             *uint64
}

type window struct {
	Highest uint64
	Unused  []byte
}

type reader func(key string) []byte

func (read reader) into(key string, value any) bool {
	data := read(key)
	return data != nil && msgpack.Unmarshal(data, value) == nil
}

func encode(fields ...any) []byte {
	var out bytes.Buffer
	encoder := msgpack.GetEncoder()
	defer msgpack.PutEncoder(encoder)
	encoder.Reset(&out)
	encoder.UseCompactInts(true)
	if err := encoder.Encode(fields); err != nil {
		panic(err)
	}
	return out.Bytes()
}

// use returns the encoded window with this nonce used, or nil if it is used already or lies outside the window.
func (w window) use(nonce uint64) []byte {
	unused := new(big.Int).SetBytes(w.Unused)
	switch {
	case nonce > w.Highest && nonce <= w.Highest+nonceWindow:
		for ; w.Highest < nonce; w.Highest++ {
			unused.Lsh(unused, 1).SetBit(unused, 0, 1).SetBit(unused, nonceWindow, 0)
		}
	case nonce > w.Highest || w.Highest-nonce >= nonceWindow || unused.Bit(int(w.Highest-nonce)) == 0:
		return nil
	}
	return encode(w.Highest, unused.SetBit(unused, int(w.Highest-nonce), 0).Bytes())
}

type sender struct {
	account string
	window  []byte
	identity
}

// senderOf makes the checks that admission and execution share: expiry, account, nonce and standing.
func senderOf(t *transaction, nowMs uint64, read reader) (*sender, error) {
	var (
		number uint32
		used   window
		owner  keyOwner
		found  sender
	)
	key := string(t.Sender)
	isInTime := nowMs <= t.Expires && t.Expires <= nowMs+expiryAheadMs
	if !isInTime || !read.into(accountRow+key, &number) || read(validatorRow+key) != nil {
		return nil, errRefused
	}
	found.account = string(binary.BigEndian.AppendUint32(nil, number))
	read.into(noncesRow+found.account, &used)
	found.window = used.use(t.Nonce)
	if found.window == nil || !read.into(keyOwnerRow+key, &owner) || owner.Retired != nil {
		return nil, errRefused
	}
	if !read.into(identityRow+string(owner.ID), &found.identity) || found.IsSuspended || found.Revoked != nil {
		return nil, errRefused
	}
	return &found, nil
}

// admits makes the checks of a node that receives a transaction from its client.
func (l *ledger) admits(t *transaction, nowMs uint64) bool {
	_, err := senderOf(t, nowMs, l.get)
	return err == nil && l.get(refusalsRow+string(t.Sender)) == nil
}

func (g *grant) isValid() bool {
	zero := make([]byte, 32)
	isUsual := g.Tag == grantTag && g.Capacity == "patient" && g.Base == "permit" && len(g.Actors) > 0 &&
		len(g.Exceptions)+len(g.Records)+len(g.Labels) == 0
	return isUsual && len(g.ID) == idByteSize && g.FromMs < g.ToMs &&
		!bytes.Equal(g.Document, zero) && !bytes.Equal(g.Evidence, zero) &&
		len(g.Purposes) > 0 && !slices.Contains(g.Purposes, "BTG") &&
		slices.IsSorted(g.Months) && (g.Glass == "named") == (len(g.Team) > 0)
}

// grant executes a consent, and writes its four state rows and its receipt.
func (l *ledger) grant(t *transaction, height, nowMs uint64) error {
	who, err := senderOf(t, nowMs, l.get)
	if err != nil {
		return err
	}
	l.put(noncesRow+who.account, who.window)
	var operations []grant
	if msgpack.Unmarshal(t.Operations, &operations) != nil || len(operations) != 1 {
		return errRefused
	}
	terms, pid := &operations[0], string(who.ID)
	if !terms.isValid() || who.Kind != "patient" || string(terms.Patient) != pid {
		return errRefused
	}
	indexKey := consentPatientRow + string(terms.ID)
	for _, key := range []string{statusRow + pid, deceasedRow + pid, guardianshipRow + pid, indexKey} {
		if l.get(key) != nil {
			return errRefused
		}
	}
	var totals struct{ Count, Size int }
	reader(l.get).into(totalsRow+pid, &totals)
	stored := encode(msgpack.RawMessage(t.Operations[1:]), height, 0, nil, nil)
	if totals.Count >= consentsMax || totals.Size+len(stored) > consentBytesMax {
		return errRefused
	}
	l.put(consentRow+pid+string(terms.ID), stored)
	l.put(indexKey, who.ID)
	l.put(totalsRow+pid, encode(totals.Count+1, totals.Size+len(stored)))
	l.addReceipt(t, who.account, height, encode(grantTag, terms.ID, who.ID))
	return nil
}
