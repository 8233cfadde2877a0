------------------------------- MODULE Passage -------------------------------
(***************************************************************************)
(* That a change of members leaves nobody behind once the network is calm  *)
(* (P17, P18). Two blocks matter: 0, the last of epoch 0, and 1, the first *)
(* of epoch 1. Within an epoch everything is committed that the correct    *)
(* members work on together (Liveness.tla), so a block is one COMMIT here. *)
(*                                                                         *)
(* Who holds the commit certificate of block 0 has left epoch 0, and votes *)
(* there no more. The certificate may have come about with the vote of the *)
(* faulty member, which others never hear. So they depend on being shown   *)
(* it, and on somebody who still can.                                      *)
(***************************************************************************)
EXTENDS Integers, FiniteSets
CONSTANTS
  Replicas,  \* the correct ones; each epoch has one faulty member besides
  Joining,   \* those of them that vote in epoch 1 only
  Leaving,   \* those of them that vote in epoch 0 only
  Variant    \* "live", or the rule that is missing

VARIABLES
  said,   \* per block: who has said COMMIT to it
  holds,  \* per block: who has its commit certificate
  gone    \* who has switched its node off, for good
vars == <<said, holds, gone>>

Lacks(rule) == Variant = rule
Blocks == {0, 1}
Enough == 2                                      \* correct votes that make a quorum with the faulty one
Members(e) == IF e = 0 THEN Replicas \ Joining ELSE Replicas \ Leaving
Here == Replicas \ gone
HasReached(r, e) == e = 0 \/ r \in holds[0]

Init == said = [e \in Blocks |-> {}] /\ holds = said /\ gone = {}

Commit(r, e) ==
  /\ r \in Members(e) \cap Here /\ r \notin said[e] \cup holds[e] /\ HasReached(r, e)
  /\ said' = [said EXCEPT ![e] = @ \cup {r}]
  /\ UNCHANGED <<holds, gone>>

Learn(r, e) ==
  /\ r \in Here \ holds[e] /\ HasReached(r, e) /\ Cardinality(said[e]) >= Enough
  /\ holds' = [holds EXCEPT ![e] = @ \cup {r}]
  /\ UNCHANGED <<said, gone>>

(* What is sure to be heard: the votes of all correct members while they are in this epoch; and an answer by anybody who
   holds the certificate (P16, and P18 across the boundary) *)
IsRepeated(e) == Members(e) \subseteq (said[e] \cap Here) \ (IF e = 0 THEN holds[0] ELSE {})
IsShown(e) == holds[e] \cap Here # {} /\ (e = 1 \/ ~Lacks("P18"))

Leave(r) ==
  /\ r \in Leaving \cap holds[IF Lacks("stay") THEN 0 ELSE 1] \cap Here
  /\ gone' = gone \cup {r}
  /\ UNCHANGED <<said, holds>>

Next == \E r \in Replicas : Leave(r) \/ \E e \in Blocks : Commit(r, e) \/ Learn(r, e)
Spec == Init /\ [][Next]_vars

(* Nothing is ever undone, so every run ends. It may do so only where nothing is left that is sure to happen; and there
   all must have the new epoch's block, and those who leave must have left. *)
IsGoingOn ==
  ENABLED \E r \in Replicas :
    Leave(r) \/ \E e \in Blocks : Commit(r, e) \/ ((IsRepeated(e) \/ IsShown(e)) /\ Learn(r, e))
NobodyIsLeftBehind == IsGoingOn \/ (holds[1] = Replicas /\ gone = Leaving)
=============================================================================
