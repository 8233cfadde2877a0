/** The npm package `p2pledger`: call deployed contracts from Node.js or a browser, and verify every proof. */

export { ProofError, Unavailable } from '../core/errors'
export type { Signer } from '../core/keyring'
export type { Abi, AbiField, AbiType, ContractTypes, IdInput, IntInput } from './abi'
export type { CallOptions, CallResult, Contract, EventOptions, ListOptions, Page, ReadOptions } from './contract'
export { Declined, InvalidInput, OutcomeUnknown, Refused, Rejected, Superseded } from './errors'
export type { ContractEvent, FeedEvent } from './events'
export { type ConnectOptions, type Ledger, connect } from './ledger'
export type { SignedCall } from './transactions'
