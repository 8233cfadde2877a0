------------------------------- MODULE Sealing -------------------------------
(***************************************************************************)
(* Sealing on demand (P15), once the network is timely. Which blocks are   *)
(* proposed cannot affect safety, because every primary in the other       *)
(* modules is Byzantine. This module checks that a client gets its proof,  *)
(* and that requests cannot be used to depose a correct primary.           *)
(*                                                                         *)
(* The chain is idle and has unsealed results. A replica that knows of a   *)
(* request runs its timer (P8), which fires only after all messages of     *)
(* correct replicas have arrived. The seal after 60 s is left out, so that *)
(* it cannot hide a lost request. A block is one step (Liveness.tla).      *)
(***************************************************************************)
EXTENDS Integers, FiniteSets
CONSTANTS
  Replicas,  \* the three correct ones
  Variant    \* "live", or the rule that is missing

VARIABLES
  primary,    \* a set with the correct primary, or the empty set if the primary is Byzantine and silent
  asked,      \* the replicas whose own clients want a proof
  wanting,    \* the replicas that know of a request
  complained, \* the replicas whose timers have fired in this view
  sealed
vars == <<primary, asked, wanting, complained, sealed>>

Init ==
  /\ primary \in {{}} \cup {{r} : r \in Replicas}
  /\ asked = {} /\ wanting = {} /\ complained = {} /\ sealed = FALSE

Ask(r) == asked' = asked \cup {r} /\ wanting' = wanting \cup {r} /\ UNCHANGED <<primary, complained, sealed>>

(* The Byzantine validator can cause this step for any replica, at any time. *)
Hear(r) == r \notin wanting /\ wanting' = wanting \cup {r} /\ UNCHANGED <<primary, asked, complained, sealed>>

Addressed ==
  (IF asked = {} THEN {} ELSE IF Variant = "broadcast" THEN primary ELSE Replicas)
    \cup (IF wanting = {} \/ Variant = "forwarding" THEN {} ELSE primary)

Seal == ~sealed /\ primary \cap wanting # {} /\ sealed' = TRUE /\ UNCHANGED <<primary, asked, wanting, complained>>

Prompt == Seal \/ \E r \in Addressed : Hear(r)

TimeOut(r) ==
  /\ ~sealed /\ r \in wanting \ complained /\ ~ENABLED Prompt
  /\ complained' = complained \cup {r} /\ UNCHANGED <<primary, asked, wanting, sealed>>

(* The others join f + 1 complaints (P10). *)
ChangeView ==
  /\ Cardinality(complained) >= 2 /\ \E r \in Replicas \ primary : primary' = {r}
  /\ complained' = {} /\ UNCHANGED <<asked, wanting, sealed>>

Certain == Prompt \/ ChangeView \/ \E r \in Replicas : TimeOut(r)
Next == Certain \/ \E r \in Replicas : Ask(r) \/ Hear(r)
Spec == Init /\ [][Next]_vars

CorrectPrimaryStays == primary = {} \/ complained = {}

(* So there is one view change at most, and every run ends. It must not end while a client waits. *)
ProofArrives == asked = {} \/ sealed \/ ENABLED Certain
=============================================================================
