/** Sealing a changed wallet again for this device. */

import { type Wallet } from '../core/keyring'
import { sealWallet } from '../core/wallet-file'
import { kept } from '../keep'

/** `passphrase` is the one with which `Unlock` or `Protect` opened the wallet. */
export const reseal = async (wallet: Wallet, passphrase: string): Promise<string> => sealWallet(wallet, passphrase, (await kept('passkey')) ? 'passkey' : 'password')
