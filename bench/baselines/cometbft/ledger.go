package main

// A state with receipts and a Merkle tree of the same shape as p2pledger's, for the contract in consents.go.

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cometbft/cometbft/crypto/merkle"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/vmihailenco/msgpack/v5"
)

const (
	treeLevels, treeWidth, nodesPerRow = 6, 8, 64
	hashSize                           = sha256.Size
	checkpointTransactions             = 3000 // p2pledger updates its tree this often
	// The cache has about as many rows as p2pledger's write buffer, from which that reads recent rows.
	cachedRowsMax = 400_000
)

type row struct{ Key, Value []byte }

type ledger struct {
	store     *leveldb.DB
	mutex     sync.Mutex // guards cache, which admission reads too
	cache     map[string][]byte
	written   map[string][]byte // the state rows of this block
	unsettled map[string][]byte // those since the last checkpoint
	count     int               // the transactions since then
	batch     *leveldb.Batch
	leaves    [][]byte
	nodes     [treeLevels + 1][]byte
}

// openLedger writes the rows in a file, which are p2pledger's state with the registered patients, to a new store.
func openLedger(store *leveldb.DB, path string) (*ledger, error) {
	var rows []row
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if err := msgpack.Unmarshal(data, &rows); err != nil {
		return nil, err
	}
	l := &ledger{store: store, cache: map[string][]byte{}, unsettled: map[string][]byte{}}
	for level := range l.nodes {
		l.nodes[level] = make([]byte, hashSize<<(3*(treeLevels-level)))
	}
	l.begin(new(leveldb.Batch))
	for _, one := range rows {
		l.put(string(one.Key), one.Value)
	}
	l.count = checkpointTransactions
	l.finish(0)
	return l, store.Write(l.batch, nil)
}

// begin starts a block. All earlier writes are in the store by now, so the cache may forget any of them.
func (l *ledger) begin(batch *leveldb.Batch) {
	l.batch, l.written, l.leaves = batch, map[string][]byte{}, nil
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for key := range l.cache {
		if len(l.cache) <= cachedRowsMax {
			break
		}
		delete(l.cache, key)
	}
}

func (l *ledger) get(key string) []byte {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	value, isCached := l.cache[key]
	if !isCached {
		var err error
		if value, err = l.store.Get([]byte(key), nil); errors.Is(err, leveldb.ErrNotFound) {
			value = nil
		} else if err != nil {
			panic(err)
		}
		l.cache[key] = value
	}
	return value
}

func (l *ledger) write(key string, value []byte) {
	l.batch.Put([]byte(key), value)
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.cache[key] = value
}

func (l *ledger) put(key string, value []byte) {
	l.write(key, value)
	l.written[key], l.unsettled[key] = value, value
}

func (l *ledger) addReceipt(t *transaction, account string, height uint64, event []byte) {
	index, txID, eventHash := uint32(len(l.leaves)), sha256.Sum256(t.Body), sha256.Sum256(event)
	place := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, height), index)
	receipt := encode(txID[:], height, index, 0, eventHash[:])
	l.batch.Put(append([]byte("\xffr"), place...), slices.Concat(receipt, event))
	l.batch.Put(binary.BigEndian.AppendUint64([]byte("\xffi"+account), t.Nonce), place)
	leaf := sha256.Sum256(receipt)
	l.leaves = append(l.leaves, leaf[:])
	l.count++
}

// finish ends a block, and returns a hash of its receipts, its writes and the last checkpoint's state.
func (l *ledger) finish(height uint64) []byte {
	keys, writes := make([]string, 0, len(l.written)), sha256.New()
	for key := range l.written {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		writes.Write([]byte(key))
		writes.Write(l.written[key])
	}
	if l.count >= checkpointTransactions {
		l.updateNodes(l.updateBuckets())
		l.unsettled, l.count = map[string][]byte{}, 0
	}
	l.batch.Put(binary.BigEndian.AppendUint64([]byte("\xffe"), height), bytes.Join(l.leaves, nil))
	return merkle.HashFromByteSlices(append(l.leaves, writes.Sum(nil), l.nodes[treeLevels]))
}

// updateBuckets puts each changed row's pair of hashes into its sorted bucket, and returns the changed buckets.
func (l *ledger) updateBuckets() map[int]bool {
	changed := map[int]bool{}
	for key, value := range l.unsettled {
		keyHash, valueHash := sha256.Sum256([]byte(key)), sha256.Sum256(value)
		number := binary.BigEndian.Uint32(keyHash[:]) >> (32 - 3*treeLevels)
		name := string(binary.BigEndian.AppendUint32([]byte("\xffb"), number))
		old, at := l.get(name), 0
		for at < len(old) && bytes.Compare(old[at:at+hashSize], keyHash[:]) < 0 {
			at += 2 * hashSize
		}
		rest := old[at:]
		if bytes.HasPrefix(rest, keyHash[:]) {
			rest = rest[2*hashSize:]
		}
		bucket := slices.Concat(old[:at], keyHash[:], valueHash[:], rest)
		l.write(name, bucket)
		hash := sha256.Sum256(bucket)
		copy(l.nodes[0][hashSize*number:], hash[:])
		changed[int(number)] = true
	}
	return changed
}

// updateNodes hashes the nodes above the changed buckets, and stores those of every other level in rows.
func (l *ledger) updateNodes(changed map[int]bool) {
	for level := 1; level <= treeLevels; level++ {
		parents, rows, nodes := map[int]bool{}, map[int]bool{}, l.nodes[level]
		for child := range changed {
			parents[child/treeWidth] = true
		}
		for parent := range parents {
			hash := sha256.Sum256(l.nodes[level-1][parent*treeWidth*hashSize:][:treeWidth*hashSize])
			copy(nodes[parent*hashSize:], hash[:])
			if level%2 == 1 {
				rows[parent/nodesPerRow] = true
			}
		}
		for number := range rows {
			rest, key := nodes[number*nodesPerRow*hashSize:], []byte{0xff, 'n', byte(level), byte(number >> 8), byte(number)}
			l.batch.Put(key, rest[:min(len(rest), nodesPerRow*hashSize)])
		}
		changed = parents
	}
}

// applyBlock executes the block on stdin, and writes to stdout which transactions succeeded and the state rows. A test
// compares these with p2pledger's.
func applyBlock(statePath string) error {
	var block struct {
		Height       uint64
		Transactions [][]byte
	}
	if err := msgpack.NewDecoder(os.Stdin).Decode(&block); err != nil {
		return err
	}
	store, err := leveldb.Open(storage.NewMemStorage(), nil)
	if err != nil {
		return err
	}
	l, err := openLedger(store, statePath)
	if err != nil {
		return err
	}
	l.begin(new(leveldb.Batch))
	var succeeded []bool
	for _, data := range block.Transactions {
		t := parse(data)
		succeeded = append(succeeded, t != nil && l.grant(t, block.Height, uint64(time.Now().UnixMilli())) == nil)
	}
	var rows [][][]byte
	for key, value := range l.written {
		rows = append(rows, [][]byte{[]byte(key), value})
	}
	_, err = os.Stdout.Write(encode(succeeded, rows))
	return err
}
