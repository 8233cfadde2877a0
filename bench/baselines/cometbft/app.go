package main

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"net"
	"sync"

	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/vmihailenco/msgpack/v5"
)

// envelope and body are a p2pledger transaction's own bytes; the sender's signature covers the body.
type envelope struct {
	_msgpack   struct{} `msgpack:",as_array"`
	Signatures [][]byte
	Body       []byte
	Operations []byte
}

type body struct {
	_msgpack       struct{} `msgpack:",as_array"`
	Tag            string
	Chain, Sender  []byte
	Nonce, Expires uint64
	Cosigners      [][]byte
	OperationsHash []byte
}

type id = [sha256.Size]byte

// application checks each signature once, rejects duplicates, and stores each record and an index of transactions.
type application struct {
	abci.BaseApplication
	store   *leveldb.DB
	mutex   sync.Mutex
	checked map[id]struct{} // transactions with a verified signature that have not been executed yet
	height  int64
	hash    []byte
	batch   *leveldb.Batch
	done    []byte // ids of the block's transactions
	readers []net.Conn
}

func openApplication(path string, news net.Listener) (*application, error) {
	store, err := leveldb.OpenFile(path, nil)
	if err != nil {
		return nil, err
	}
	a := &application{store: store, checked: map[id]struct{}{}, hash: make([]byte, sha256.Size)}
	go func() {
		for {
			reader, err := news.Accept()
			if err != nil {
				return
			}
			a.mutex.Lock()
			a.readers = append(a.readers, reader)
			a.mutex.Unlock()
		}
	}()
	return a, nil
}

func parse(tx []byte) (e envelope, b body, good bool) {
	good = msgpack.Unmarshal(tx, &e) == nil && msgpack.Unmarshal(e.Body, &b) == nil &&
		len(e.Signatures) == 1 && len(b.Sender) == ed25519.PubKeySize && sha256.Sum256(e.Operations) == id(b.OperationsHash)
	return
}

// isValid checks a transaction unless this validator has done so already.
func (a *application) isValid(tx []byte) bool {
	key := sha256.Sum256(tx)
	a.mutex.Lock()
	_, known := a.checked[key]
	a.mutex.Unlock()
	if known {
		return true
	}
	e, b, good := parse(tx)
	if !good || !ed25519.PubKey(b.Sender).VerifySignature(e.Body, e.Signatures[0]) {
		return false
	}
	a.mutex.Lock()
	a.checked[key] = struct{}{}
	a.mutex.Unlock()
	return true
}

func (a *application) CheckTx(_ context.Context, r *abci.RequestCheckTx) (*abci.ResponseCheckTx, error) {
	if !a.isValid(r.Tx) {
		return &abci.ResponseCheckTx{Code: 1}, nil
	}
	return &abci.ResponseCheckTx{}, nil
}

func (a *application) ProcessProposal(
	_ context.Context, r *abci.RequestProcessProposal,
) (*abci.ResponseProcessProposal, error) {
	for _, tx := range r.Txs {
		if !a.isValid(tx) {
			return &abci.ResponseProcessProposal{Status: abci.ResponseProcessProposal_REJECT}, nil
		}
	}
	return &abci.ResponseProcessProposal{Status: abci.ResponseProcessProposal_ACCEPT}, nil
}

func (a *application) FinalizeBlock(
	_ context.Context, r *abci.RequestFinalizeBlock,
) (*abci.ResponseFinalizeBlock, error) {
	a.batch, a.done, a.height = new(leveldb.Batch), nil, r.Height
	results := make([]*abci.ExecTxResult, len(r.Txs))
	for i, tx := range r.Txs {
		code, err := a.execute(tx, i)
		if err != nil {
			return nil, err
		}
		results[i] = &abci.ExecTxResult{Code: code}
	}
	if len(r.Txs) > 0 { // a changed app hash makes CometBFT produce another block
		sum := sha256.Sum256(append(a.hash, a.done...))
		a.hash = sum[:]
	}
	return &abci.ResponseFinalizeBlock{TxResults: results, AppHash: a.hash}, nil
}

func (a *application) execute(tx []byte, index int) (uint32, error) {
	key := sha256.Sum256(tx)
	if !a.isValid(tx) { // already cached by CheckTx or ProcessProposal
		return 1, nil
	}
	a.mutex.Lock()
	delete(a.checked, key)
	a.mutex.Unlock()
	e, b, _ := parse(tx)
	record := append([]byte("r/"), b.OperationsHash...)
	if known, err := a.store.Has(record, nil); err != nil || known {
		return 2, err
	}
	place := binary.BigEndian.AppendUint64(nil, uint64(a.height))
	place = binary.BigEndian.AppendUint32(place, uint32(index))
	a.batch.Put(record, e.Operations)
	a.batch.Put(append([]byte("t/"), key[:]...), append(place, b.Sender...))
	a.done = append(a.done, key[:]...)
	return 0, nil
}

func (a *application) Commit(context.Context, *abci.RequestCommit) (*abci.ResponseCommit, error) {
	if err := a.store.Write(a.batch, &opt.WriteOptions{Sync: true}); err != nil {
		return nil, err
	}
	a.mutex.Lock()
	defer a.mutex.Unlock()
	for _, reader := range a.readers {
		reader.Write(a.done) // ignore errors: the client may have disconnected
	}
	return &abci.ResponseCommit{}, nil
}
