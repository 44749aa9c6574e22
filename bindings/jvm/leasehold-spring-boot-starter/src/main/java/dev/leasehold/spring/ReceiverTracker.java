package dev.leasehold.spring;

import java.lang.classfile.CodeElement;
import java.lang.classfile.Label;
import java.lang.classfile.Opcode;
import java.lang.classfile.TypeKind;
import java.lang.classfile.instruction.ArrayLoadInstruction;
import java.lang.classfile.instruction.ArrayStoreInstruction;
import java.lang.classfile.instruction.BranchInstruction;
import java.lang.classfile.instruction.ConstantInstruction;
import java.lang.classfile.instruction.ConvertInstruction;
import java.lang.classfile.instruction.FieldInstruction;
import java.lang.classfile.instruction.InvokeDynamicInstruction;
import java.lang.classfile.instruction.InvokeInstruction;
import java.lang.classfile.instruction.LabelTarget;
import java.lang.classfile.instruction.LoadInstruction;
import java.lang.classfile.instruction.LookupSwitchInstruction;
import java.lang.classfile.instruction.MonitorInstruction;
import java.lang.classfile.instruction.NewMultiArrayInstruction;
import java.lang.classfile.instruction.NewObjectInstruction;
import java.lang.classfile.instruction.NewPrimitiveArrayInstruction;
import java.lang.classfile.instruction.NewReferenceArrayInstruction;
import java.lang.classfile.instruction.OperatorInstruction;
import java.lang.classfile.instruction.ReturnInstruction;
import java.lang.classfile.instruction.StackInstruction;
import java.lang.classfile.instruction.StoreInstruction;
import java.lang.classfile.instruction.SwitchCase;
import java.lang.classfile.instruction.TableSwitchInstruction;
import java.lang.classfile.instruction.ThrowInstruction;
import java.lang.classfile.instruction.TypeCheckInstruction;
import java.lang.constant.ClassDesc;
import java.lang.constant.ConstantDesc;
import java.lang.constant.DirectMethodHandleDesc;
import java.lang.constant.MethodTypeDesc;
import java.lang.invoke.MethodHandleInfo;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * Finds the calls in a method's bytecode whose receiver is certainly the bean. It follows the
 * operand stack, and forgets what it cannot follow, such as a copy in a local variable.
 */
final class ReceiverTracker implements Consumer<CodeElement> {
  static final int NO_VARIABLE = -1;

  private final Consumer<String> onCall;
  private final boolean isInAnonymousClass;

  /** The local variable that holds the bean. */
  private int beanVariable;

  /** The slots that hold the bean, counted from the top of the stack. */
  private BitSet stack = new BitSet();

  /** The stack at each label that a jump has led to so far. */
  private final Map<Label, BitSet> targets = new HashMap<>();

  private boolean isReachable = true;

  /**
   * Creates one for a method.
   *
   * @param beanVariable {@link #NO_VARIABLE} in an anonymous class, whose outer instance is the
   *     bean
   * @param onCall receives the name and the descriptor of each callee, after that of its class if
   *     it is static
   */
  ReceiverTracker(int beanVariable, Consumer<String> onCall) {
    this.isInAnonymousClass = beanVariable == NO_VARIABLE;
    this.beanVariable = beanVariable;
    this.onCall = onCall;
  }

  /**
   * The variable that stands for {@code this} in a static method: its first parameter of its own
   * class. Kotlin compiles lambdas and default arguments to such methods.
   */
  static int receiverOfStatic(ClassDesc owner, MethodTypeDesc type) {
    int index = type.parameterList().indexOf(owner);
    return index < 0 ? NO_VARIABLE : slots(type.parameterList().subList(0, index));
  }

  @Override
  public void accept(CodeElement element) {
    switch (element) {
      case LoadInstruction load -> {
        replace(0, load.typeKind().slotSize());
        stack.set(0, load.typeKind() == TypeKind.REFERENCE && load.slot() == beanVariable);
      }
      case StoreInstruction store -> {
        replace(store.typeKind().slotSize(), 0);
        if (store.slot() == beanVariable) {
          beanVariable = NO_VARIABLE;
        }
      }
      case FieldInstruction field -> access(field);
      case InvokeInstruction call -> invoke(call);
      case InvokeDynamicInstruction call -> capture(call);
      case StackInstruction shuffle -> shuffle(shuffle.opcode());

      case LabelTarget target -> arriveAt(target.label());
      case BranchInstruction branch -> branch(branch);
      case TableSwitchInstruction table -> select(table.defaultTarget(), table.cases());
      case LookupSwitchInstruction lookup -> select(lookup.defaultTarget(), lookup.cases());
      case ReturnInstruction _, ThrowInstruction _ -> isReachable = false;

      // These never yield the bean, so only their number of slots matters.
      case ConstantInstruction constant -> replace(0, constant.typeKind().slotSize());
      case ArrayLoadInstruction load -> replace(2, load.typeKind().slotSize());
      case ArrayStoreInstruction store -> replace(2 + store.typeKind().slotSize(), 0);
      case ConvertInstruction cast -> replace(cast.fromType().slotSize(), cast.toType().slotSize());
      case OperatorInstruction operator -> compute(operator);
      case MonitorInstruction _ -> replace(1, 0);
      case NewObjectInstruction _ -> replace(0, 1);
      case NewPrimitiveArrayInstruction _, NewReferenceArrayInstruction _ -> replace(1, 1);
      case NewMultiArrayInstruction array -> replace(array.dimensions(), 1);
      case TypeCheckInstruction check when check.opcode() == Opcode.INSTANCEOF -> replace(1, 1);
      default -> {}
    }
  }

  private void access(FieldInstruction field) {
    Opcode opcode = field.opcode();
    int receiver = opcode == Opcode.GETFIELD || opcode == Opcode.PUTFIELD ? 1 : 0;
    if (opcode == Opcode.GETFIELD || opcode == Opcode.GETSTATIC) {
      replace(receiver, slots(field.typeSymbol()));
      stack.set(0, isInAnonymousClass && field.name().equalsString("this$0"));
    } else {
      replace(receiver + slots(field.typeSymbol()), 0);
    }
  }

  private void invoke(InvokeInstruction call) {
    boolean isStatic = call.opcode() == Opcode.INVOKESTATIC;
    int slots = slots(call.typeSymbol().parameterList()) + (isStatic ? 0 : 1);
    String name = call.name().stringValue();
    report(isStatic, call.owner().asSymbol(), name, call.type().stringValue(), slots);
    replace(slots, slots(call.typeSymbol().returnType()));
  }

  /** A lambda or a method reference that captures the bean counts as a call. */
  private void capture(InvokeDynamicInstruction call) {
    int slots = slots(call.typeSymbol().parameterList());
    List<ConstantDesc> arguments = call.bootstrapArgs();
    if (arguments.size() > 1 && arguments.get(1) instanceof DirectMethodHandleDesc body) {
      boolean isStatic = body.refKind() == MethodHandleInfo.REF_invokeStatic;
      report(isStatic, body.owner(), body.methodName(), body.lookupDescriptor(), slots);
    }
    replace(slots, slots(call.typeSymbol().returnType()));
  }

  /** Reports a call whose first arguments fill {@code slots}, if the bean is its receiver. */
  private void report(
      boolean isStatic, ClassDesc owner, String name, String descriptor, int slots) {
    int receiver = isStatic ? receiverOfStatic(owner, MethodTypeDesc.ofDescriptor(descriptor)) : 0;
    if (receiver != NO_VARIABLE && receiver < slots && stack.get(slots - 1 - receiver)) {
      onCall.accept((isStatic ? owner.descriptorString() : "") + name + descriptor);
    }
  }

  private void shuffle(Opcode opcode) {
    switch (opcode) {
      case POP -> replace(1, 0);
      case POP2 -> replace(2, 0);
      case DUP -> {
        replace(0, 1);
        stack.set(0, stack.get(1));
      }
      default -> stack.clear();
    }
  }

  private void compute(OperatorInstruction operator) {
    int size = operator.typeKind().slotSize();
    switch (operator.opcode()) {
      case ARRAYLENGTH, INEG, LNEG, FNEG, DNEG -> replace(size, size);
      case ISHL, ISHR, IUSHR, LSHL, LSHR, LUSHR -> replace(size + 1, size);
      case LCMP, FCMPL, FCMPG, DCMPL, DCMPG -> replace(2 * size, 1);
      default -> replace(2 * size, size);
    }
  }

  private void branch(BranchInstruction branch) {
    int operands =
        switch (branch.opcode()) {
          case GOTO, GOTO_W -> 0;
          case IFEQ, IFNE, IFLT, IFGE, IFGT, IFLE, IFNULL, IFNONNULL -> 1;
          default -> 2;
        };
    replace(operands, 0);
    jumpTo(branch.target());
    isReachable = operands > 0;
  }

  private void select(Label otherwise, List<SwitchCase> cases) {
    replace(1, 0);
    jumpTo(otherwise);
    cases.forEach(it -> jumpTo(it.target()));
    isReachable = false;
  }

  private void arriveAt(Label label) {
    if (isReachable) {
      jumpTo(label);
    }
    stack = targets.getOrDefault(label, new BitSet());
    isReachable = true;
  }

  /** Where paths meet, a slot holds the bean only if it does on each. */
  private void jumpTo(Label target) {
    targets.computeIfAbsent(target, it -> (BitSet) stack.clone()).and(stack);
  }

  private void replace(int popped, int pushed) {
    var next = new BitSet();
    stack.stream().filter(it -> it >= popped).forEach(it -> next.set(it - popped + pushed));
    stack = next;
  }

  private static int slots(List<ClassDesc> types) {
    return types.stream().mapToInt(ReceiverTracker::slots).sum();
  }

  private static int slots(ClassDesc type) {
    return TypeKind.from(type).slotSize();
  }
}
